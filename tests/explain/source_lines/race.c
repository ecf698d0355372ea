// Generates IDs with a thread per request, from a counter that no lock protects.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int counter;

static int next_id(void) {
    int id = counter;
    for (volatile int delay = 0; delay < 20; delay++) {
    }
    counter = id + 1;
    return id;
}

static void *handle(void *argument) {
    char *line = argument, client[16];
    sscanf(strstr(line, "\"src\":\""), "\"src\":\"%15[^\"]", client);
    int request = atoi(strstr(line, "\"msg_id\":") + 9), id = next_id();
    const char *type = strstr(line, "\"init\"") ? "init_ok" : "generate_ok";
    printf("{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"type\":\"%s\",\"in_reply_to\":%d,\"id\":%d}}\n", client, type,
           request, id);
    fflush(stdout);
    free(line);
    return NULL;
}

int main(void) {
    char line[1024];
    while (fgets(line, sizeof line, stdin)) {
        pthread_t thread;
        pthread_create(&thread, NULL, handle, strdup(line));
        pthread_detach(thread);
    }
    return 0;
}
