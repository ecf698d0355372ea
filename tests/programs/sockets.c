// What sockets of TCP tell a program that talks to itself. Each line on stderr is a fact; a run in virtual time must
// print the same as one in real time. Then it executes its argument, if it has one.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SAY(...) fprintf(stderr, __VA_ARGS__)
#define TRY(call) ((call) < 0 ? strerrorname_np(errno) : "done")

typedef struct sockaddr_in V4;
typedef struct sockaddr_in6 V6;

// Time enough for what the kernel does later.
static void settle(void) { nanosleep(&(struct timespec){0, 20000000}, 0); }
static V4 at(const char *address, int port) {
    V4 result = {.sin_family = AF_INET, .sin_port = htons(port)};
    inet_pton(AF_INET, address, &result.sin_addr);
    return result;
}
static int tcp(int flags) { return socket(AF_INET, SOCK_STREAM | flags, 0); }
static int join(int socket, V4 to) { return connect(socket, (void *)&to, sizeof to); }
static int port_of(int socket) {
    V4 own;
    socklen_t length = sizeof own;
    getsockname(socket, (void *)&own, &length);
    return ntohs(own.sin_port);
}
static int option(int socket, int level, int name) {
    int value = -1;
    socklen_t length = sizeof value;
    return getsockopt(socket, level, name, &value, &length) ? -errno : value;
}
static int listener(int port) {
    V4 own = at("127.0.0.1", port);
    int result = tcp(0), yes = 1;
    setsockopt(result, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(result, (void *)&own, sizeof own) || listen(result, 8)) return -1;
    return result;
}
// Two connected sockets.
static void pair(int ends[2]) {
    int door = listener(0);
    ends[0] = tcp(0);
    join(ends[0], at("127.0.0.1", port_of(door)));
    ends[1] = accept(door, 0, 0);
    close(door);
}
static const char *shown(struct sockaddr *address, socklen_t length) {
    static char text[80];
    char ip[64];
    void *from = address->sa_family == AF_INET ? (void *)&((V4 *)address)->sin_addr : (void *)&((V6 *)address)->sin6_addr;
    snprintf(text, sizeof text, "%s in %d bytes", inet_ntop(address->sa_family, from, ip, sizeof ip), (int)length);
    return text;
}

static void names(void) {
    int door = tcp(0), yes = 1;
    struct sockaddr_storage own, peer;
    socklen_t length = sizeof own;
    SAY("a socket of domain %d, type %d, protocol %d\n", option(door, SOL_SOCKET, SO_DOMAIN),
        option(door, SOL_SOCKET, SO_TYPE), option(door, SOL_SOCKET, SO_PROTOCOL));
    getsockname(door, (void *)&own, &length);
    SAY("without an address: %s, port %d\n", shown((void *)&own, length), port_of(door));
    SAY("its peer: %s\n", TRY(getpeername(door, (void *)&own, &length)));
    V4 elsewhere = at("192.0.2.1", 0), here = at("127.0.0.1", 0);
    SAY("an address of others: %s\n", TRY(bind(door, (void *)&elsewhere, sizeof elsewhere)));
    SAY("half an address: %s\n", TRY(bind(door, (void *)&here, 4)));
    SAY("an own one: %s", TRY(bind(door, (void *)&here, sizeof here)));
    SAY(", again: %s\n", TRY(bind(door, (void *)&here, sizeof here)));
    SAY("a free port: %d, listens: %d", port_of(door) > 1023, option(door, SOL_SOCKET, SO_ACCEPTCONN));
    listen(door, 8);
    SAY(" and %d\n", option(door, SOL_SOCKET, SO_ACCEPTCONN));
    SAY("a port that is taken: %s\n", listener(port_of(door)) < 0 ? strerrorname_np(errno) : "done");
    int client = tcp(0);
    join(client, at("127.0.0.1", port_of(door)));
    length = sizeof peer;
    int server = accept(door, (void *)&peer, &length);
    SAY("accepted from %s, port as there: %d\n", shown((void *)&peer, length),
        ntohs(((V4 *)&peer)->sin_port) == port_of(client));
    SAY("at the listener's port: %d, connected again: %s\n", port_of(server) == port_of(door),
        TRY(join(client, here)));
    setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    SAY("no delay: %d and %d\n", option(client, IPPROTO_TCP, TCP_NODELAY), option(server, IPPROTO_TCP, TCP_NODELAY));
    int port = port_of(door);
    close(client); close(server); close(door);
    settle();
    SAY("a port that was closed: %s\n", listener(port) < 0 ? strerrorname_np(errno) : "done");
}

static void both_versions(void) {
    if (access("/proc/net/if_inet6", R_OK)) return;
    V6 any = {.sin6_family = AF_INET6}, peer;
    socklen_t length = sizeof any;
    int door = socket(AF_INET6, SOCK_STREAM, IPPROTO_TCP), client = tcp(0);
    bind(door, (void *)&any, sizeof any);
    listen(door, 1);
    getsockname(door, (void *)&any, &length);
    SAY("IPv6: %s", shown((void *)&any, length));
    join(client, at("127.0.0.1", ntohs(any.sin6_port)));
    close(accept(door, (void *)&peer, &length));
    SAY(" gets %s\n", shown((void *)&peer, length));
}

static void failures(void) {
    int port = port_of(listener(0)), closed = listener(0), unused = port_of(closed), client = tcp(0);
    close(closed);
    SAY("nobody listens: %s, again: %s", TRY(join(client, at("127.0.0.1", unused))),
        TRY(join(client, at("127.0.0.1", unused))));
    SAY(", somebody: %s\n", TRY(join(client, at("127.0.0.1", port))));
    for (int target = 0; target < 2; target++) {
        struct pollfd wanted = {tcp(SOCK_NONBLOCK), POLLIN | POLLOUT | POLLRDHUP, 0};
        SAY("without waiting: %s", TRY(join(wanted.fd, at("127.0.0.1", target ? port : unused))));
        SAY(", poll: %d", poll(&wanted, 1, 5000));
        SAY(", events: %x, error: %d", wanted.revents, option(wanted.fd, SOL_SOCKET, SO_ERROR));
        SAY(", then: %d\n", option(wanted.fd, SOL_SOCKET, SO_ERROR));
    }
}

static void ends(void) {
    int side[2];
    char bytes[8];
    struct timeval patience = {0, 30000};
    pair(side);
    send(side[0], "ab", 2, 0);
    SAY("peeked: %d", (int)recv(side[1], bytes, 8, MSG_PEEK));
    SAY(", read: %d", (int)read(side[1], bytes, 8));
    SAY(", more: %s", TRY(recv(side[1], bytes, 8, MSG_DONTWAIT)));
    setsockopt(side[1], SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    SAY(", after 30 ms: %s\n", TRY(read(side[1], bytes, 8)));
    shutdown(side[0], SHUT_WR);
    SAY("half closed: %d", (int)read(side[1], bytes, 8));
    write(side[1], "c", 1);
    SAY(" and %d", (int)read(side[0], bytes, 8));
    SAY(", written to: %s\n", TRY(write(side[0], "d", 1)));
    pair(side);
    close(side[1]);
    settle();
    SAY("closed: %d", (int)read(side[0], bytes, 8));
    SAY(", written to: %s", TRY(write(side[0], "e", 1)));
    settle();
    SAY(", again: %s\n", TRY(write(side[0], "f", 1)));
    pair(side);
    write(side[0], "unread", 6);
    settle();
    close(side[1]);
    settle();
    SAY("closed without reading: %s", TRY(read(side[0], bytes, 8)));
    SAY(", then: %d\n", (int)read(side[0], bytes, 8));
    pair(side);
    setsockopt(side[1], SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    close(side[1]);
    settle();
    SAY("closed without lingering: %s\n", TRY(read(side[0], bytes, 8)));
    pair(side);
    setsockopt(side[1], SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    shutdown(side[1], SHUT_RDWR);
    SAY("shut down without lingering: %s\n", TRY(read(side[0], bytes, 8)));
    pair(side);
    shutdown(side[1], SHUT_RD);
    write(side[0], "g", 1);
    settle();
    SAY("no longer read, written to: %s", TRY(write(side[0], "h", 1)));
    write(side[1], "i", 1);
    SAY(", and answers: %d\n", (int)read(side[0], bytes, 8));
}

static void events(void) {
    for (int edge = 0; edge < 2; edge++) {
        int side[2], queue = epoll_create1(0);
        char bytes[8];
        struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | (edge ? EPOLLET : 0)};
#define NEXT (event.events = 0, epoll_wait(queue, &event, 1, 50), event.events)
        pair(side);
        epoll_ctl(queue, EPOLL_CTL_ADD, side[0], &event);
        SAY("%s: idle %x", edge ? "edge" : "level", NEXT);
        SAY(" and %x", NEXT);
        write(side[1], "ab", 2);
        SAY(", with data %x", NEXT);
        SAY(" and %x", NEXT);
        read(side[0], bytes, 1);
        write(side[1], "c", 1);
        SAY(", with more %x", NEXT);
        shutdown(side[1], SHUT_WR);
        settle();
        SAY(", half closed %x", NEXT);
        shutdown(side[0], SHUT_WR);
        settle();
        SAY(", closed %x\n", NEXT);
    }
}

static void *serve(void *door) {
    char byte;
    int client = accept(*(int *)door, 0, 0);
    while (read(client, &byte, 1) == 1) write(client, &byte, 1);
    close(client);
    return 0;
}

static void others(void) {
    int door = listener(0), client = tcp(0);
    char byte = 'x';
    pthread_t thread;
    pthread_create(&thread, 0, serve, &door);
    settle();
    join(client, at("127.0.0.1", port_of(door)));
    if (!fork()) {
        write(client, &byte, 1);
        SAY("a child is answered: %d\n", (int)read(client, &byte, 1));
        _exit(0);
    }
    wait(0);
    write(client, &byte, 1);
    SAY("its parent as well: %d\n", (int)read(client, &byte, 1));
    close(client);
    pthread_join(thread, 0);
    // More than any buffer holds.
    static char block[1 << 20];
    int side[2];
    long sum = 0, part;
    pair(side);
    if (!fork()) {
        for (int i = 0; i < 8; i++) write(side[0], block, sizeof block);
        _exit(0);
    }
    close(side[0]);
    while ((part = read(side[1], block, sizeof block)) > 0) sum += part;
    wait(0);
    SAY("read %ld bytes\n", sum);
}

int main(int count, char **arguments) {
    signal(SIGPIPE, SIG_IGN);
    names(); both_versions(); failures(); ends(); events(); others();
    SAY("all facts told\n");
    if (count > 1) execv(arguments[1], arguments + 1);
    return 0;
}
