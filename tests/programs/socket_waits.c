// Calls on sockets and pipes that block, and what ends them: data, timeouts, signals, resets and other threads. Each
// line on stderr is a fact; a run in virtual time must print the same as one on the real kernel. Then it executes its
// argument, if it has one.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SAY(...) fprintf(stderr, __VA_ARGS__)

// On a busy machine, the test compiles this program with longer timeouts.
#ifndef SLACK
#define SLACK 1
#endif

// More than all buffers hold.
enum { SIZE = 24 << 20, PATIENCE_MS = 30 * SLACK };
static char block[SIZE];
static volatile sig_atomic_t signals;

static void count_signal(int signal) { signals++; }
static void settle(void) { usleep(PATIENCE_MS * 1000); }
static struct timeval duration(int ms) { return (struct timeval){ms / 1000, ms % 1000 * 1000}; }
static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}
// Describes the result of a call that was to transfer `size` bytes.
static const char *outcome(long result, long size) {
    return result < 0 ? strerrorname_np(errno) : result == size ? "all" : result ? "a part" : "nothing";
}
static void be_patient(int fd, int option) {
    struct timeval patience = duration(PATIENCE_MS);
    setsockopt(fd, SOL_SOCKET, option, &patience, sizeof patience);
}
// Raises SIGALRM repeatedly, so that one of the signals finds the next call blocked. A period of 0 stops the signals.
static void interrupt_every(int ms, int flags) {
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = count_signal, .sa_flags = flags}, 0);
    setitimer(ITIMER_REAL, &(struct itimerval){duration(ms), duration(ms)}, 0);
}

static struct sockaddr_in address;
// Opens a socket on a free loopback port, and stores that port in `address`.
static int bound(int type) {
    int fd = socket(AF_INET, type, 0);
    address = (struct sockaddr_in){AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    bind(fd, (void *)&address, sizeof address);
    getsockname(fd, (void *)&address, &(socklen_t){sizeof address});
    return fd;
}
static int join(int fd) { return connect(fd, (void *)&address, sizeof address); }

// Each of these makes a channel that is read at `ends[0]` and written at `ends[1]`.
static int tcp_pair(int ends[2]) {
    int door = bound(SOCK_STREAM);
    listen(door, 1);
    join(ends[1] = socket(AF_INET, SOCK_STREAM, 0));
    ends[0] = accept(door, 0, 0);
    return close(door);
}
static int unix_pair(int ends[2]) { return socketpair(AF_UNIX, SOCK_STREAM, 0, ends); }

static void writes(const char *name, int (*open_channel)(int[2])) {
    int ends[2], status;
    open_channel(ends);
    if (!fork()) {
        static char part[50000];
        long at = 0, count;
        close(ends[1]);
        while ((count = read(ends[0], part, sizeof part)) > 0 && !memcmp(part, block + at, count)) at += count;
        _exit(at != SIZE);
    }
    close(ends[0]);
    SAY("%s: a long write: %s", name, outcome(write(ends[1], block, SIZE), SIZE));
    close(ends[1]);
    wait(&status);
    SAY(", the reader's status: %d", status);

    open_channel(ends);
    interrupt_every(PATIENCE_MS, 0);
    SAY(", interrupted: %s", outcome(write(ends[1], block, SIZE), SIZE));
    while (write(ends[1], block, SIZE) > 0) {}
    SAY(", at last: %s", strerrorname_np(errno));
    interrupt_every(0, 0);

    if (!fork()) settle(), _exit(0);
    close(ends[0]);
    long result;
    signals = 0;
    while ((result = write(ends[1], block, SIZE)) > 0) {}
    SAY(", after the reader's exit: %s", outcome(result, SIZE));
    SAY(", then: %s", outcome(write(ends[1], block, 1), 1));
    SAY(", SIGPIPE: %d\n", signals > 0);
    wait(0);
    close(ends[1]);
}

static void timeouts(const char *name, int (*open_channel)(int[2])) {
    int ends[2];
    open_channel(ends);
    be_patient(ends[1], SO_SNDTIMEO);
    long began = now_ms();
    SAY("%s: a write times out with %s", name, outcome(write(ends[1], block, SIZE), SIZE));
    SAY(", waited: %d", now_ms() - began >= PATIENCE_MS / 2);
    while (write(ends[1], block, SIZE) > 0) {}
    SAY(", at last: %s\n", strerrorname_np(errno));
    close(ends[0]), close(ends[1]);
}

static void reads(void) {
    int ends[2];
    char bytes[8];
    tcp_pair(ends);
    if (!fork()) {
        for (int part = 0; part < 4; part++) settle(), send(ends[1], "ab", 2, 0);
        _exit(0);
    }
    SAY("peeks at all: %ld", (long)recv(ends[0], bytes, 4, MSG_WAITALL | MSG_PEEK));
    SAY(", waits for all: %ld", (long)recv(ends[0], bytes, 6, MSG_WAITALL));
    wait(0);
    be_patient(ends[0], SO_RCVTIMEO);
    SAY(", until a timeout: %ld", (long)recv(ends[0], bytes, 6, MSG_WAITALL));
    tcp_pair(ends);
    interrupt_every(PATIENCE_MS / 4, 0);
    SAY(", interrupted: %s", outcome(read(ends[0], bytes, 1), 1));
    interrupt_every(PATIENCE_MS / 4, SA_RESTART);
    if (!fork()) settle(), _exit(write(ends[1], "a", 1));
    SAY(", restarted: %s", outcome(read(ends[0], bytes, 1), 1));
    interrupt_every(0, 0);
    wait(0);
    send(ends[1], "a", 1, 0);
    SAY(", into no memory: %s", outcome(recv(ends[0], (void *)8, 1, 0), 1));
    SAY(", then: %s\n", outcome(read(ends[0], bytes, 1), 1));
}

static int shared;
static void *accept_one(void *unused) { return (void *)(long)(accept(shared, 0, 0) < 0 ? errno : 0); }
static void *read_one(void *unused) { return (void *)read(shared, &(char){0}, 1); }

// Starts three threads that block on `fd`, wakes them one at a time, and returns the sum of their results.
static long rivals(int fd, void *(*block_once)(void *), void (*wake)(int), int other) {
    pthread_t threads[3];
    long sum = 0;
    shared = fd;
    for (int index = 0; index < 3; index++) pthread_create(&threads[index], 0, block_once, 0);
    for (int index = 0; index < 3; index++) settle(), wake(other);
    for (int index = 0; index < 3; index++) {
        void *result;
        pthread_join(threads[index], &result);
        sum += (long)result;
    }
    return sum;
}
static void knock(int unused) { join(socket(AF_INET, SOCK_STREAM, 0)); }
static void write_one(int fd) { signals += write(fd, "a", 1); }
static void shut(int fd) { shutdown(fd, SHUT_RDWR); }

static void threads(void) {
    int ends[2], door = bound(SOCK_STREAM), mailbox;
    listen(door, 8);
    SAY("three threads accept: %ld", rivals(door, accept_one, knock, 0));
    SAY(", until a shutdown: %d", rivals(door, accept_one, shut, door) == 3 * EINVAL);
    tcp_pair(ends);
    SAY(", read a socket: %ld", rivals(ends[0], read_one, write_one, ends[1]));
    if (!pipe(ends)) SAY(", a pipe: %ld", rivals(ends[0], read_one, write_one, ends[1]));
    mailbox = bound(SOCK_DGRAM);
    join(ends[1] = socket(AF_INET, SOCK_DGRAM, 0));
    SAY(", datagrams: %ld", rivals(mailbox, read_one, write_one, ends[1]));
    SAY(", until a shutdown: %ld\n", rivals(mailbox, read_one, shut, mailbox));
}

static void full_queues(void) {
    int door = bound(SOCK_STREAM), count = 0;
    listen(door, 1);
    for (int index = 0; index < 3; index++) {
        struct pollfd client = {socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), POLLOUT};
        join(client.fd);
        count += poll(&client, 1, PATIENCE_MS);
        if (index == 2) close(client.fd);
    }
    SAY("a backlog of 1 admits %d", count);
    int mailbox = bound(SOCK_DGRAM), sender = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    join(sender);
    for (count = 0; count < 100 && send(sender, "a", 1, 0) == 1;) count++;
    SAY(", a burst of %d datagrams", count);
    for (count = 0; recv(mailbox, &(char){0}, 1, MSG_DONTWAIT) == 1;) count++;
    SAY(" arrives as %d", count);
    int ends[2], queue = epoll_create1(0);
    struct epoll_event event = {EPOLLOUT | EPOLLET};
    tcp_pair(ends);
    while (send(ends[1], block, SIZE, MSG_DONTWAIT) > 0 || poll(&(struct pollfd){ends[1], POLLOUT}, 1, PATIENCE_MS)) {}
    epoll_ctl(queue, EPOLL_CTL_ADD, ends[1], &event);
    static char part[1 << 20];
    while (recv(ends[0], part, sizeof part, MSG_DONTWAIT) > 0) {}
    SAY(", a drained socket is writable: %d\n", epoll_wait(queue, &event, 1, 5000));
}

// Writes to a redirected stdout, and with sendfile, which the kernel runs on the Unix socket behind the IP socket.
static void other_writes(void) {
    int ends[2], file = open("/proc/self/exe", O_RDONLY), output = dup(1);
    char bytes[8] = {0};
    tcp_pair(ends);
    dup2(ends[1], 1);
    long sent = write(1, "a", 1) + sendfile(ends[1], file, &(off_t){1}, 3);
    sent += send(ends[1], "b", 1, 0);
    recv(ends[0], bytes, sent, MSG_WAITALL);
    int mailbox = bound(SOCK_DGRAM), sender = socket(AF_INET, SOCK_DGRAM, 0);
    join(sender);
    dup2(sender, 1);
    recv(mailbox, bytes + sent, write(1, "c", 1), 0);
    dup2(output, 1);
    SAY("stdout and sendfile keep their order: %s\n", bytes);
}

static void pipeline(void) {
    int status = system("head -c 1000000 /dev/zero | (sleep 0.03; tr x y) | wc -c | grep -q 1000000");
    SAY("a pipeline's status: %d\n", status);
}

int main(int count, char **arguments) {
    for (long at = 0; at < SIZE; at += 999) block[at] = at % 251;
    signal(SIGPIPE, count_signal);
    writes("tcp", tcp_pair), writes("unix", unix_pair), writes("pipe", pipe);
    timeouts("tcp", tcp_pair), timeouts("unix", unix_pair);
    reads(), threads(), full_queues();
    pipeline(), other_writes();
    SAY("all facts told\n");
    if (count > 1) execv(arguments[1], arguments + 1);
    return 0;
}
