// Waits for 3 s in five ways, and logs how many seconds each wait took on the monotonic clock. Replies only to init.
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static struct timespec in_three_seconds(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    time.tv_sec += 3;
    return time;
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void *wait_in(void *way) {
    double start = now();
    struct timespec wall = in_three_seconds(CLOCK_REALTIME), monotonic = in_three_seconds(CLOCK_MONOTONIC);
    if (!strcmp(way, "sleep")) {
        clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &wall, NULL);
    } else if (!strcmp(way, "monotonic")) {
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &monotonic, NULL);
    } else if (!strcmp(way, "relative")) {
        sleep(3);
    } else if (!strcmp(way, "semaphore")) {
        sem_t semaphore;
        sem_init(&semaphore, 0, 0);
        sem_timedwait(&semaphore, &wall);
    } else {
        int timer = timerfd_create(CLOCK_REALTIME, 0);
        uint64_t expirations;
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &(struct itimerspec){.it_value = wall}, NULL);
        if (read(timer, &expirations, sizeof expirations) < 0) return NULL;
    }
    fprintf(stderr, "%s %.0f\n", (char *)way, now() - start);
    return NULL;
}

int main(void) {
    char line[4096], *ways[] = {"sleep", "monotonic", "relative", "semaphore", "timerfd"};
    if (!fgets(line, sizeof line, stdin)) return 1;
    puts("{\"src\":\"n0\",\"dest\":\"c0\",\"body\":{\"type\":\"init_ok\",\"in_reply_to\":1}}");
    fflush(stdout);
    for (int way = 0; way < 5; way++) {
        pthread_t thread;
        pthread_create(&thread, NULL, wait_in, ways[way]);
    }
    while (fgets(line, sizeof line, stdin)) {}
}
