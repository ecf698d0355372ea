// A node that never replies, because it starts threads or processes in an endless loop, as its argument says.
#include <pthread.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static void *end_at_once(void *unused) { return unused; }

static void *start_threads(void *unused) {
    for (;;) {
        pthread_t thread;
        pthread_create(&thread, 0, end_at_once, 0);
        pthread_join(thread, 0);
    }
    return unused;
}

int main(int count, char **arguments) {
    const char *mode = arguments[1];
    if (!strcmp(mode, "threads")) start_threads(0);
    if (!strcmp(mode, "threads-of-a-thread")) {
        pthread_t thread;
        pthread_create(&thread, 0, start_threads, 0);
        pthread_join(thread, 0);
    }
    while (!strcmp(mode, "fork")) {
        if (!fork()) _exit(0);
        wait(0);
    }
    while (!strcmp(mode, "vfork")) {
        if (!vfork()) _exit(0);
        wait(0);
    }
    if (!strcmp(mode, "exec")) execv(arguments[0], arguments);
    return 1;
}
