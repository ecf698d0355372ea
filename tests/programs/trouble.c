// A node that does something unusual, as its first argument says, and then executes the second one, which echoes.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static int turn;

// Two threads that wake each other.
static void *play(void *own) {
    for (;;) {
        pthread_mutex_lock(&mutex);
        while (turn != (int)(long)own) pthread_cond_wait(&condition, &mutex);
        turn = 1 - turn;
        pthread_cond_broadcast(&condition);
        pthread_mutex_unlock(&mutex);
    }
    return 0;
}

static int ends[2];
static volatile int is_drained;

static void *drain(void *_) {
    char byte;
    is_drained = read(ends[0], &byte, 1);
    return 0;
}

static int held_lock;

// Wakes the main thread, computes while that thread exits, and later executes the program `arguments[0]`.
static void *outlive_main_thread(void *arguments) {
    usleep(1000);
    flock(held_lock, LOCK_UN);
    for (volatile long i = 0; i < 200000000; i++) {}
    usleep(1000);
    execv(*(char **)arguments, arguments);
    exit(1);
}

static long now(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1000000000 + t.tv_nsec;
}

// Reads the clock until this many nanoseconds have passed; returns the microseconds.
static long spin(long ns) {
    long start = now(), end = start;
    while (end - start < ns) end = now();
    return (end - start) / 1000;
}

int main(int count, char **arguments) {
    const char *what = arguments[1];
    if (!strcmp(what, "asks for ever"))
        for (;;) syscall(SYS_getpid);
    if (!strcmp(what, "asks until a time")) {
        // The time is read without the system, so nothing else tells that this is a wait.
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        time_t end = now.tv_sec * 1000 + now.tv_nsec / 1000000 + 50;
        for (; now.tv_sec * 1000 + now.tv_nsec / 1000000 < end; clock_gettime(CLOCK_MONOTONIC, &now)) syscall(SYS_getpid);
    }
    if (!strcmp(what, "reads the clock")) {
        // Until 10 us and 1 ms have passed; and it asks for its processor ever more often until that takes 1 us.
        long first = spin(10000), second = spin(1000000), start = now(), end = start;
        for (long calls = 1; end == start; calls *= 2, end = now())
            for (long i = 0; i < calls; i++) sched_getcpu();
        fprintf(stderr, "waited %ld, %ld and %ld us\n", first, second, (end - start) / 1000);
    }
    // As .NET does: work is doubled until one round of it takes over 1 us, with and without asking for the processor.
    for (int round = 0; round < 20 && !strcmp(what, "calibrates"); round++)
        for (long work = 8, start = 0, end = 0; end - start <= 1000; work *= 2, end = now()) {
            start = now();
            for (volatile long i = 0; i < work; i++) if (round % 2 == 0) sched_getcpu();
        }
    if (!strcmp(what, "plays for ever")) {
        pthread_t other;
        pthread_create(&other, 0, play, (void *)1);
        play((void *)0);
    }
    if (!strcmp(what, "yields to a reader") || !strcmp(what, "spins for a reader")) {
        // As Ruby does when it ends: it wakes a thread through a descriptor, and polls that until it is drained.
        pthread_t other;
        if (pipe(ends) || pthread_create(&other, 0, drain, 0) || usleep(1000) || write(ends[1], "!", 1) != 1) return 1;
        long start = now();
        while (!is_drained) {
            if (what[0] == 'y') sched_yield();
            poll(&(struct pollfd){ends[0], POLLIN}, 1, 1);
        }
        fprintf(stderr, "%ld ms\n", (now() - start) / 1000000);
    }
    if (!strcmp(what, "locks")) {
        int file = open(arguments[3], O_RDWR);
        if (file < 0 || flock(file, LOCK_EX)) return 1;
    }
    if (!strcmp(what, "exits unwatched")) {
        // The tracer sees neither flock nor the exit of a thread coming.
        pthread_t other;
        held_lock = open("lock", O_RDWR | O_CREAT, 0600);
        if (flock(held_lock, LOCK_EX) || pthread_create(&other, 0, outlive_main_thread, arguments + 2)) return 1;
        flock(open("lock", O_RDWR), LOCK_EX);
        syscall(SYS_exit, 0);
    }
    if (!strcmp(what, "connects")) {
        // Somebody listens there, but not in this run.
        struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(count > 3 ? atoi(arguments[3]) : 0)};
        inet_pton(AF_INET, "127.0.0.1", &to.sin_addr);
        int s = socket(AF_INET, SOCK_STREAM, 0);
        if (!connect(s, (void *)&to, sizeof to) || errno != ECONNREFUSED) return 1;
    }
    if (!strcmp(what, "asks for io_uring")) {
        char parameters[120] = {0};
        if (syscall(SYS_io_uring_setup, 8, parameters) == -1) return 1;
    }
    if (!strcmp(what, "floods"))
        for (;;) puts("{\"src\":\"n0\",\"dest\":\"n0\",\"body\":{\"type\":\"news\"}}");
    if (!strcmp(what, "traces") && (ptrace(PTRACE_TRACEME, 0, 0, 0) != -1 || errno != EPERM)) return 1;
    if (!strcmp(what, "writes") || !strcmp(what, "writes little")) {
        // 10 MiB at once, while nobody reads.
        size_t size = 10 << 20, step = !strcmp(what, "writes") ? size : 1000;
        char *block = malloc(size);
        for (size_t i = 0; i < size; i++) block[i] = i % 100 == 99 ? '\n' : 'x';
        struct timespec before, after;
        clock_gettime(CLOCK_MONOTONIC, &before);
        for (size_t at = 0; at < size; at += step)
            for (size_t done = 0; done < step && at + done < size;) {
                size_t left = at + step > size ? size - at : step;
                ssize_t written = write(2, block + at + done, left - done);
                if (written <= 0) return 1;
                done += written;
            }
        clock_gettime(CLOCK_MONOTONIC, &after);
        if (memcmp(&before, &after, sizeof after)) return 1;
    }
    if (!strcmp(what, "never reads"))
        for (;;) sleep(1);
    if (!strcmp(what, "closes stdin")) {
        close(0);
        for (;;) sleep(1);
    }
    if (!strcmp(what, "waits for a time of day") && fork() == 0) {
        struct timespec end, now;
        clock_gettime(CLOCK_REALTIME, &end);
        end.tv_sec += 60;
        pthread_mutex_lock(&mutex);
        while (pthread_cond_timedwait(&condition, &mutex, &end) != ETIMEDOUT);
        clock_gettime(CLOCK_REALTIME, &now);
        fprintf(stderr, now.tv_sec >= end.tv_sec ? "woken\n" : "woken early\n");
        _exit(0);
    }
    execl(arguments[2], arguments[2], (char *)0);
    return 1;
}
