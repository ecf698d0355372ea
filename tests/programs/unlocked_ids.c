// Answers each message in a thread of its own, with ids from a counter that has no lock, unless its argument is "lock".
// With the argument "split", each reply and its newline are written separately.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int has_lock, splits;
static long next;

static void *handle(void *given) {
    char *line = given, src[64] = "", dest[64] = "";
    sscanf(strstr(line, "\"src\":\"") + 7, "%63[^\"]", src);
    sscanf(strstr(line, "\"dest\":\"") + 8, "%63[^\"]", dest);
    long message = atol(strstr(line, "\"msg_id\":") + 9);
    const char *type = strstr(line, "\"generate\"") ? "generate_ok" : "init_ok";
    if (has_lock) pthread_mutex_lock(&mutex);
    long id = next;
    char reply[512];
    int length = sprintf(reply,
                         "{\"src\":\"%s\",\"dest\":\"%s\",\"body\":{\"type\":\"%s\",\"id\":\"%s-%ld\","
                         "\"in_reply_to\":%ld}}\n",
                         dest, src, type, dest, id, message);
    next = id + 1;
    if (has_lock) pthread_mutex_unlock(&mutex);
    if (write(1, reply, length - splits) < 0 || (splits && write(1, "\n", 1) < 0)) abort();
    free(line);
    return NULL;
}

int main(int count, char **arguments) {
    static char line[1 << 16];
    has_lock = count > 1 && !strcmp(arguments[1], "lock");
    splits = count > 1 && !strcmp(arguments[1], "split");
    while (fgets(line, sizeof line, stdin)) {
        pthread_t thread;
        pthread_create(&thread, NULL, handle, strdup(line));
        pthread_detach(thread);
    }
    return 0;
}
