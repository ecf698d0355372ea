// A unique-ids node with a thread for each request. Its IDs include an address on the main thread's stack.
//
// The first argument names the bug: `none`, or `race` for a counter that is read before a log line and written after
// it, or `sync` for the same with a sync, or `timer` for a second thread that wakes up now and then and exits if
// it finds the main thread in the middle of a log line. The node logs if the second argument is `log`.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static const char *bug;
static void *stack;
static int logs;
static atomic_int counter, is_logging;

// Makes the calls of a typical logger.
static void log_request(void) {
    time_t now = time(NULL);
    struct tm local;
    is_logging = 1;
    dprintf(2, "%d %d %d ", getpid(), isatty(2), localtime_r(&now, &local)->tm_sec);
    dprintf(2, "received a request\n");
    is_logging = 0;
}

static void *answer(void *line) {
    char client[16], fields[64] = "\"init_ok\"";
    int request;
    sscanf(strstr(line, "\"src\""), "\"src\":\"%15[^\"]", client);
    sscanf(strstr(line, "\"msg_id\""), "\"msg_id\":%d", &request);
    if (strstr(line, "generate")) {
        int id = counter;
        if (!strcmp(bug, "none")) counter++;
        if (logs) log_request();
        if (!strcmp(bug, "sync")) sync();
        if (strcmp(bug, "none")) counter = id + 1;
        sprintf(fields, "\"generate_ok\",\"id\":\"%p-%d\"", stack, id);
    }
    dprintf(1, "{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"in_reply_to\":%d,\"type\":%s}}\n", client, request, fields);
    free(line);
    return NULL;
}

static void *watch(void *unused) {
    while (!is_logging) usleep(3000);
    exit(1);
}

int main(int count, char **arguments) {
    char line[1024];
    pthread_t thread;
    bug = arguments[1], logs = !strcmp(arguments[2], "log"), stack = line;
    int has_timer = !strcmp(bug, "timer");
    if (has_timer) pthread_create(&thread, NULL, watch, NULL);
    while (fgets(line, sizeof line, stdin)) {
        if (has_timer) {
            answer(strdup(line));
        } else {
            pthread_create(&thread, NULL, answer, strdup(line));
            pthread_detach(thread);
        }
    }
}
