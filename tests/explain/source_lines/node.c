// An echo node that fails from the third request on: it has the bug that its argument names.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void reply(const char *request, const char *type, int length, const char *echo) {
    int client = atoi(strstr(request, "\"src\":\"c") + 8), id = atoi(strstr(request, "\"msg_id\":") + 9);
    printf("{\"src\":\"n0\",\"dest\":\"c%d\",\"body\":{\"type\":\"%s\",\"in_reply_to\":%d,\"echo\":\"%.*s\"}}\n", client,
           type, id, length, echo);
    fflush(stdout);
}

int main(int count, char **arguments) {
    char line[1000];
    pthread_mutex_lock(&lock);
    for (int number = 0; fgets(line, sizeof line, stdin); number++) {
        const char *echo = strstr(line, "\"echo\":\"");
        if (!echo)
            reply(line, "init_ok", 0, "");
        else if (number < 3)
            reply(line, "echo_ok", strcspn(echo + 8, "\""), echo + 8);
        else if (!strcmp(arguments[1], "hangs"))
            pthread_mutex_lock(&lock); // hangs
        else if (!strcmp(arguments[1], "crashes"))
            *arguments[count] = 0; // crashes
        else
            reply(line, "echo_ok", 5, "wrong"); // lies
    }
}
