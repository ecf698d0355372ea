// Makes random sequences of TCP and UDP calls on its own loopback sockets, and prints each result on stderr. A run in
// virtual time must print the same as one on the real kernel.
//
//     socket_sequences FIRST_SEED COUNT [PROGRAM TO EXECUTE AFTERWARD]
//
// It sends only to ports that it holds at that moment. It avoids only the differences that docs/virtual-time.md and
// src/tracer/network.rs list, and a comment that starts with "Listed:" marks each such place.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#define SAY(...) fprintf(stderr, __VA_ARGS__)
#define LENGTH(array) (sizeof(array) / sizeof *(array))
#define ONE_OF(...) ((int[]){__VA_ARGS__}[below(LENGTH(((int[]){__VA_ARGS__})))])

enum { SLOTS = 7, STEPS = 50, MAX_PORTS = 64, LARGE = 70000 };

typedef struct {
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    };
    socklen_t length;
} Address;

typedef struct {
    int fd, family;
    bool is_open, is_udp, is_watched;
    // Whether the program chose the port, so that the socket keeps it until it is closed.
    bool keeps_port;
    bool shares_port;
    // Whether the socket has listened or started a handshake, and whether it has become unconnected again since.
    bool is_used, is_spent;
    bool has_listened, has_connected;
    // Listed: Linux repeats edge-triggered events after a socket is shut down for writing.
    bool is_edge_triggered, avoids_edges;
} Slot;

static Slot slots[SLOTS];
static uint64_t state;
static int queue, ports[MAX_PORTS], port_count;
static bool has_ipv6, has_ended_connection, has_sent_large;
static volatile sig_atomic_t broken_pipes;
static unsigned char outgoing[LARGE + 256], incoming[2][LARGE];

// SplitMix64.
static unsigned below(unsigned limit) {
    uint64_t z = state += 0x9e3779b97f4a7c15;
    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
    z = (z ^ z >> 27) * 0x94d049bb133111eb;
    return (z ^ z >> 31) % limit;
}
static bool one_in(unsigned count) { return below(count) == 0; }
static int maybe(unsigned count, int flag) { return one_in(count) ? flag : 0; }
static void on_broken_pipe(int signal) { broken_pipes++; }

// Prints a call's result, and keeps errno.
static long show(long result) {
    int error = errno;
    if (result < 0) SAY(" = %s", strerrorname_np(error));
    else SAY(" = %ld", result);
    if (broken_pipes) SAY(" with SIGPIPE");
    broken_pipes = 0;
    errno = error;
    return result;
}
static void begin(Slot *slot, const char *call) { SAY("\n%d %s", (int)(slot - slots), call); }

// Ports differ from run to run, so they are numbered in order of appearance.
static void show_address(Address *address, bool is_udp) {
    char ip[64];
    if (address->length < sizeof address->v4) return (void)SAY(" [%d bytes]", (int)address->length);
    void *bytes = address->any.sa_family == AF_INET ? (void *)&address->v4.sin_addr : (void *)&address->v6.sin6_addr;
    int port = address->v4.sin_port, key = port << 1 | is_udp, index = 0;
    while (port && index < port_count && ports[index] != key) index++;
    if (port && index == port_count && index < MAX_PORTS) ports[port_count++] = key;
    SAY(" [%s port %d]", inet_ntop(address->any.sa_family, bytes, ip, sizeof ip), port ? index + 1 : 0);
}

static Address address_of(int family, const char *ip, in_port_t port) {
    Address address = {.length = family == AF_INET ? sizeof address.v4 : sizeof address.v6};
    address.any.sa_family = family;
    address.v4.sin_port = port;
    inet_pton(family, ip, family == AF_INET ? (void *)&address.v4.sin_addr : (void *)&address.v6.sin6_addr);
    return address;
}
static Address name_of(int fd) {
    Address address = {.length = sizeof address.v6};
    getsockname(fd, &address.any, &address.length);
    return address;
}
static int get(int fd, int level, int name) {
    int value = -1;
    getsockopt(fd, level, name, &value, &(socklen_t){sizeof value});
    return value;
}
static int set(int fd, int level, int name, int value) { return setsockopt(fd, level, name, &value, sizeof value); }

// Returns whether a slot holds its port, so that traffic to it cannot reach another program.
static bool holds_port(Slot *slot) {
    if (!slot->is_open || !name_of(slot->fd).v4.sin_port) return false;
    return slot->is_udp || slot->keeps_port || get(slot->fd, SOL_SOCKET, SO_ACCEPTCONN);
}

// Finds a loopback address that `target` holds, in the form that `from` needs.
static bool address_for(Slot *from, Slot *target, Address *to) {
    if (!holds_port(target) || target->is_udp != from->is_udp) return false;
    Address own = name_of(target->fd);
    bool is_ipv6 = target->family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&own.v6.sin6_addr);
    if (is_ipv6 && IN6_IS_ADDR_UNSPECIFIED(&own.v6.sin6_addr) && !get(target->fd, IPPROTO_IPV6, IPV6_V6ONLY))
        is_ipv6 = from->family == AF_INET6 && one_in(2);
    // Listed: a connected UDP socket that turns to the other version of IP has another source address.
    Address peer = {.length = sizeof peer.v6};
    if (from->is_udp && from->family == AF_INET6 && !getpeername(from->fd, &peer.any, &peer.length) &&
        is_ipv6 == IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr))
        return false;
    if (is_ipv6) *to = address_of(AF_INET6, "::1", own.v4.sin_port);
    else if (from->family == AF_INET || one_in(8)) *to = address_of(AF_INET, "127.0.0.1", own.v4.sin_port);
    else *to = address_of(AF_INET6, "::ffff:127.0.0.1", own.v4.sin_port);
    return true;
}
static bool pick_address(Slot *from, Address *to) {
    for (int tries = 0; tries < 2 * SLOTS; tries++)
        if (address_for(from, &slots[below(SLOTS)], to)) return true;
    return false;
}

// Returns whether a send without an address stays within this program.
static bool may_send(Slot *slot) {
    Address peer = {.length = sizeof peer.v6};
    if (!slot->is_udp || getpeername(slot->fd, &peer.any, &peer.length)) return true;
    bool is_ipv6 = slot->family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr);
    for (Slot *other = slots; other < slots + SLOTS; other++)
        if (other->is_udp && holds_port(other) && name_of(other->fd).v4.sin_port == peer.v4.sin_port) {
            Address own = name_of(other->fd);
            if (is_ipv6 == (other->family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&own.v6.sin6_addr))) return true;
        }
    return false;
}

static Slot *free_slot(void) {
    for (Slot *slot = slots; slot < slots + SLOTS; slot++)
        if (!slot->is_open) return slot;
    return 0;
}

static void do_open(Slot *slot, int family, bool is_udp) {
    int flags = one_in(4) ? 0 : SOCK_NONBLOCK;
    *slot = (Slot){socket(family, (is_udp ? SOCK_DGRAM : SOCK_STREAM) | flags, 0), family, true, is_udp};
    begin(slot, "socket");
    SAY(" %s%s%s", is_udp ? "udp" : "tcp", family == AF_INET ? "4" : "6", flags ? "" : " blocking");
    struct timeval patience = {0, 1000};
    setsockopt(slot->fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    setsockopt(slot->fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
    // Listed: Nagle's algorithm is not simulated.
    if (!is_udp) set(slot->fd, IPPROTO_TCP, TCP_NODELAY, 1);
    if (one_in(3)) SAY(" reuses"), set(slot->fd, SOL_SOCKET, SO_REUSEADDR, 1);
}

static void do_bind(Slot *slot) {
    const char *ips[] = {"127.0.0.1", "0.0.0.0", "::ffff:127.0.0.1", "::", "::1"};
    const char *ip = ips[slot->family == AF_INET ? below(2) : 2 + below(3)];
    Address address = address_of(slot->family, ip, 0);
    Slot *other = &slots[below(SLOTS)];
    // Listed: there is no TIME_WAIT.
    if (other->is_udp == slot->is_udp && holds_port(other) && (slot->is_udp || !has_ended_connection)) {
        address.v4.sin_port = name_of(other->fd).v4.sin_port;
        slot->shares_port = other->shares_port = true;
    } else if (one_in(2)) {
        int finder = socket(slot->family, slot->is_udp ? SOCK_DGRAM : SOCK_STREAM, 0);
        Address anywhere = address_of(slot->family, slot->family == AF_INET ? "0.0.0.0" : "::", 0);
        if (!bind(finder, &anywhere.any, anywhere.length)) address.v4.sin_port = name_of(finder).v4.sin_port;
        close(finder);
    }
    begin(slot, "bind");
    show_address(&address, slot->is_udp);
    if (!show(bind(slot->fd, &address.any, one_in(20) ? 8 : address.length))) slot->keeps_port = address.v4.sin_port;
}

static void unwatch(Slot *slot) {
    if (slot->is_watched) epoll_ctl(queue, EPOLL_CTL_DEL, slot->fd, 0);
    slot->is_watched = false;
}

// Listed: a TCP socket that becomes unconnected again reports other poll events, and then leaves its epoll sets.
static void on_disconnected(Slot *slot) {
    if (slot->is_udp) return;
    unwatch(slot);
    slot->is_spent = slot->is_used;
    has_ended_connection |= slot->has_connected;
}

static void do_listen(Slot *slot) {
    // Listed: kernels differ in whether a socket may change its role.
    if (slot->has_connected && (slot->is_spent || !slot->is_used)) return;
    // Listed: there is no TIME_WAIT.
    if (has_ended_connection && (slot->is_spent || slot->shares_port)) return;
    begin(slot, "listen");
    if (!show(listen(slot->fd, STEPS))) slot->is_used = slot->has_listened = true, slot->is_spent = false;
}

static void do_connect(Slot *slot, Address to) {
    // Listed: kernels differ in whether a socket may change its role, and a TCP socket cannot connect to itself.
    if (slot->has_listened && slot->is_spent) return;
    if (!slot->is_udp && !slot->has_listened && name_of(slot->fd).v4.sin_port == to.v4.sin_port) return;
    // Listed: kernels differ in their choice among UDP sockets with the same port and the same peer.
    for (Slot *other = slots; slot->is_udp && slot->shares_port && other < slots + SLOTS; other++) {
        Address peer = {.length = sizeof peer.v6};
        if (other != slot && other->is_open && other->shares_port && !getpeername(other->fd, &peer.any, &peer.length) &&
            peer.v4.sin_port == to.v4.sin_port)
            return;
    }
    begin(slot, "connect");
    show_address(&to, slot->is_udp);
    if (!show(connect(slot->fd, &to.any, to.length)) || errno == EINPROGRESS) {
        slot->is_used = slot->has_connected = true;
        slot->is_spent = false;
    } else if (errno == ECONNREFUSED || errno == ECONNABORTED || errno == ECONNRESET || errno == EPIPE) {
        slot->has_connected = true;
        on_disconnected(slot);
    }
}

static void do_disconnect(Slot *slot) {
    // Listed: an IPv6 socket receives over both versions of IP again after it has had an IPv4 peer.
    Address peer = {.length = sizeof peer.v6};
    if (slot->is_udp && slot->family == AF_INET6 && !getpeername(slot->fd, &peer.any, &peer.length) &&
        IN6_IS_ADDR_V4MAPPED(&peer.v6.sin6_addr))
        return;
    begin(slot, "disconnect");
    show(connect(slot->fd, &(struct sockaddr){AF_UNSPEC}, sizeof(struct sockaddr)));
    on_disconnected(slot);
}

static void do_accept(Slot *slot) {
    Slot *new = free_slot();
    Address peer = {.length = sizeof peer.v6};
    if (!new) return;
    begin(slot, "accept");
    int fd = accept4(slot->fd, &peer.any, &peer.length, one_in(4) ? 0 : SOCK_NONBLOCK);
    if (show(fd < 0 ? fd : new - slots) < 0) return;
    *new = (Slot){fd, slot->family, .is_open = true, .is_used = true, .has_connected = true};
    show_address(&peer, false);
}

static void do_close(Slot *slot) {
    begin(slot, "close");
    close(slot->fd);
    slot->is_open = false;
    has_ended_connection |= !slot->is_udp && slot->has_connected;
}

static void do_shutdown(Slot *slot) {
    int how = one_in(20) ? 3 : ONE_OF(SHUT_RD, SHUT_WR, SHUT_WR, SHUT_RDWR);
    bool listens = get(slot->fd, SOL_SOCKET, SO_ACCEPTCONN);
    // Listed: shutting down an unconnected TCP socket has no effect.
    if (!slot->is_udp && (!slot->is_used || slot->is_spent)) return;
    slot->avoids_edges |= how != SHUT_RD;
    if (slot->avoids_edges && slot->is_edge_triggered) unwatch(slot);
    begin(slot, "shutdown");
    SAY(" %d", how);
    if (!show(shutdown(slot->fd, how)) && listens && how != SHUT_WR) on_disconnected(slot);
    has_ended_connection |= !slot->is_udp && slot->has_connected;
}

static void do_send(Slot *slot) {
    size_t size = ONE_OF(0, 1, 2, 7, 7, 40, 300, 2000);
    // Listed: buffers have other sizes, and only refusals are queued as errors.
    bool queues_errors = get(slot->fd, IPPROTO_IP, IP_RECVERR) > 0 || get(slot->fd, IPPROTO_IPV6, IPV6_RECVERR) > 0;
    if (slot->is_udp && !has_sent_large && !queues_errors && one_in(12)) {
        has_sent_large = true;
        size = ONE_OF(65507, 65508, 65528, LARGE);
    }
    unsigned char *bytes = outgoing + below(256);
    struct iovec parts[] = {{bytes, size / 3}, {bytes + size / 3, size - size / 3}};
    int flags = maybe(3, MSG_NOSIGNAL), kind = below(6);
    Address to = {.length = 0};
    bool is_named = kind >= 2 && one_in(slot->is_udp ? 1 + (kind == 2) : 6) && pick_address(slot, &to);
    if (!is_named && !may_send(slot)) return;
    struct msghdr message = {is_named ? &to : 0, to.length, parts, 2};
    struct mmsghdr batch[] = {{message}, {message}};
    begin(slot, (const char *[]){"write", "writev", "sendto", "sendto", "sendmsg", "sendmmsg"}[kind]);
    SAY(" %zu bytes, flags %x", size, kind >= 2 ? flags : 0);
    if (is_named) show_address(&to, slot->is_udp);
    if (kind == 0) show(write(slot->fd, bytes, size));
    else if (kind == 1) show(writev(slot->fd, parts, 2));
    else if (kind <= 3) show(sendto(slot->fd, bytes, size, flags, message.msg_name, to.length));
    else if (kind == 4) show(sendmsg(slot->fd, &message, flags));
    else if (show(sendmmsg(slot->fd, batch, size > 2000 ? 1 : 2, flags)) > 0) SAY(" of %u bytes", batch[0].msg_len);
}

static void show_bytes(unsigned char *bytes, size_t size) {
    unsigned hash = 0;
    for (size_t at = 0; at < size; at++) hash = hash * 31 + bytes[at];
    SAY(" #%x", hash);
}

static void show_message(Slot *slot, struct msghdr *message) {
    Address *from = message->msg_name;
    from->length = message->msg_namelen;
    show_address(from, slot->is_udp);
    SAY(" flags %x, %d bytes of control", message->msg_flags, (int)message->msg_controllen);
    for (struct cmsghdr *control = CMSG_FIRSTHDR(message); control; control = CMSG_NXTHDR(message, control)) {
        SAY(" (%d %d", control->cmsg_level, control->cmsg_type);
        // Timestamps differ from run to run.
        if (control->cmsg_level != SOL_SOCKET) show_bytes(CMSG_DATA(control), control->cmsg_len - CMSG_LEN(0));
        SAY(")");
    }
}

static void do_receive(Slot *slot) {
    size_t size = ONE_OF(0, 1, 5, 64, 64, 4000, LARGE);
    int kind = below(6), flags = maybe(5, MSG_PEEK);
    flags |= maybe(2, MSG_DONTWAIT);
    flags |= maybe(6, MSG_WAITALL);
    flags |= maybe(8, MSG_TRUNC);
    flags |= kind >= 4 ? maybe(6, MSG_ERRQUEUE) : 0;
    flags |= kind == 5 ? maybe(2, MSG_WAITFORONE) : 0;
    // Listed: the timeout of recvmmsg limits the whole call.
    if (kind == 5 && !slot->is_udp && (!size || (flags & MSG_PEEK && flags & MSG_WAITALL))) flags |= MSG_DONTWAIT;
    _Alignas(struct cmsghdr) char controls[2][256] = {{0}};
    size_t control_size = ONE_OF(0, 20, 256, 256, 256);
    Address from[2] = {{.length = sizeof from->v6}, {.length = sizeof from->v6}};
    struct iovec parts[] = {{incoming[0], size / 3}, {incoming[0] + size / 3, size - size / 3}, {incoming[1], size}};
    struct mmsghdr batch[] = {{{&from[0], from->length, parts, 2, controls[0], control_size}},
                              {{&from[1], from->length, parts + 2, 1, controls[1], control_size}}};
    memset(incoming[0], 0, size);
    memset(incoming[1], 0, size);
    begin(slot, (const char *[]){"read", "readv", "recv", "recvfrom", "recvmsg", "recvmmsg"}[kind]);
    SAY(" %zu bytes, flags %x", size, kind >= 2 ? flags : 0);
    long result = show(kind == 0   ? read(slot->fd, incoming[0], size)
                       : kind == 1 ? readv(slot->fd, parts, 2)
                       : kind == 2 ? recv(slot->fd, incoming[0], size, flags)
                       : kind == 3 ? recvfrom(slot->fd, incoming[0], size, flags, &from->any, &from->length)
                       : kind == 4 ? recvmsg(slot->fd, &batch->msg_hdr, flags)
                                   : recvmmsg(slot->fd, batch, 2, flags, 0));
    if (result < 0) return;
    show_bytes(incoming[0], size);
    if (kind == 3) show_address(from, slot->is_udp);
    if (kind == 4) show_message(slot, &batch->msg_hdr);
    for (int index = 0; kind == 5 && index < result; index++) {
        SAY(", %u bytes", batch[index].msg_len);
        show_bytes(incoming[index], size);
        show_message(slot, &batch[index].msg_hdr);
    }
}

static void do_poll(Slot *slot) {
    struct pollfd entry = {slot->fd, one_in(2) ? POLLIN | POLLOUT | POLLRDHUP : ONE_OF(POLLIN, POLLOUT, 0)};
    if (slot->is_spent) return;
    begin(slot, "poll");
    show(poll(&entry, 1, one_in(10)));
    SAY(", %x of %x", entry.revents, entry.events);
}

static void do_watch(Slot *slot) {
    struct epoll_event event = {.data.fd = slot - slots};
    event.events = ONE_OF(EPOLLIN, EPOLLIN | EPOLLRDHUP, EPOLLIN | EPOLLOUT | EPOLLRDHUP);
    event.events |= ONE_OF(0, EPOLLET, EPOLLET, EPOLLONESHOT);
    if (slot->is_spent) return;
    if (slot->avoids_edges) event.events &= ~EPOLLET;
    slot->is_edge_triggered = event.events & EPOLLET;
    begin(slot, "epoll_ctl");
    SAY(" %x", event.events);
    show(epoll_ctl(queue, slot->is_watched ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, slot->fd, &event));
    slot->is_watched = true;
}

static void do_wait(void) {
    struct epoll_event events[SLOTS];
    unsigned by_slot[SLOTS] = {0};
    SAY("\nepoll_wait");
    int count = show(epoll_wait(queue, events, SLOTS, one_in(10)));
    for (int index = 0; index < count; index++) by_slot[events[index].data.fd] = events[index].events;
    for (int index = 0; index < SLOTS; index++)
        if (by_slot[index]) SAY(" %d:%x", index, by_slot[index]);
}

static void do_query(Slot *slot) {
    Address address = {.length = sizeof address.v6};
    int count = -1;
    switch (below(6)) {
    case 0:
        begin(slot, "getsockname");
        address = name_of(slot->fd);
        return show_address(&address, slot->is_udp);
    case 1:
        begin(slot, "getpeername");
        if (!show(getpeername(slot->fd, &address.any, &address.length))) show_address(&address, slot->is_udp);
        return;
    case 2:
        begin(slot, "FIONREAD");
        if (!show(ioctl(slot->fd, FIONREAD, &count))) SAY(", %d", count);
        return;
    case 3:
        begin(slot, "toggle O_NONBLOCK");
        fcntl(slot->fd, F_SETFL, fcntl(slot->fd, F_GETFL) ^ O_NONBLOCK);
        return;
    default:
        begin(slot, "SO_ERROR");
        errno = get(slot->fd, SOL_SOCKET, SO_ERROR);
        show(errno ? -1 : 0);
    }
}

typedef struct {
    int level, number;
    const char *name;
    // Whether the option's effect is listed as different, so that it is tried only on a new socket.
    bool is_apart;
    // Listed: the default does not follow the machine's settings.
    bool has_setting;
} Option;

#define OPTION(level, name, ...) {level, name, #name, __VA_ARGS__}
static const Option OPTIONS[] = {
    OPTION(SOL_SOCKET, SO_REUSEADDR), OPTION(SOL_SOCKET, SO_KEEPALIVE), OPTION(SOL_SOCKET, SO_BROADCAST),
    OPTION(SOL_SOCKET, SO_TYPE), OPTION(SOL_SOCKET, SO_DOMAIN), OPTION(SOL_SOCKET, SO_PROTOCOL),
    OPTION(SOL_SOCKET, SO_ACCEPTCONN), OPTION(SOL_SOCKET, SO_TIMESTAMP, true), OPTION(SOL_SOCKET, SO_REUSEPORT, true),
    OPTION(SOL_SOCKET, SO_RCVLOWAT, true, true), OPTION(SOL_SOCKET, SO_SNDBUF, true, true),
    OPTION(SOL_SOCKET, SO_RCVBUF, true, true), OPTION(IPPROTO_TCP, TCP_NODELAY, true),
    OPTION(IPPROTO_TCP, TCP_CORK, true), OPTION(IPPROTO_TCP, TCP_KEEPIDLE, true, true),
    OPTION(IPPROTO_TCP, TCP_KEEPINTVL, false, true), OPTION(IPPROTO_TCP, TCP_KEEPCNT, false, true),
    OPTION(IPPROTO_TCP, TCP_USER_TIMEOUT, true), OPTION(IPPROTO_TCP, 999), OPTION(IPPROTO_IP, IP_PKTINFO),
    OPTION(IPPROTO_IP, IP_PKTINFO), OPTION(IPPROTO_IP, IP_RECVERR), OPTION(IPPROTO_IP, IP_RECVERR),
    OPTION(IPPROTO_IP, IP_TOS, true), OPTION(IPPROTO_IP, IP_TTL, true, true), OPTION(IPPROTO_IPV6, IPV6_V6ONLY),
    OPTION(IPPROTO_IPV6, IPV6_RECVPKTINFO), OPTION(IPPROTO_IPV6, IPV6_RECVERR), OPTION(999, 1),
};

static void do_option(Slot *slot) {
    const Option *option = &OPTIONS[below(LENGTH(OPTIONS))];
    // Listed: packet information is complete even for datagrams that arrived before it was requested.
    bool is_information = option->number == (option->level == IPPROTO_IP ? IP_PKTINFO : IPV6_RECVPKTINFO);
    if (is_information && slot->is_udp && poll(&(struct pollfd){slot->fd, POLLIN}, 1, 0)) return;
    int fd = option->is_apart ? socket(slot->family, slot->is_udp ? SOCK_DGRAM : SOCK_STREAM, 0) : slot->fd;
    int value = ONE_OF(0, 1, 1, 1, 2, 100, 300, 40000, option->has_setting ? 1 : -1);
    bool is_set = false;
    begin(slot, option->name);
    if (!one_in(3)) {
        SAY(" set to %d", value);
        is_set = !show(setsockopt(fd, option->level, option->number, &value, one_in(12) ? 1 : sizeof value));
    }
    socklen_t length = sizeof value;
    SAY(" get");
    if (!show(getsockopt(fd, option->level, option->number, &value, &length)) && (is_set || !option->has_setting))
        SAY(", %d in %d bytes", value, (int)length);
    if (option->is_apart) close(fd);
}

static void do_linger(Slot *slot) {
    // Listed: `close` never lingers.
    struct linger linger = {!one_in(4), 0};
    begin(slot, "SO_LINGER");
    if (!one_in(3)) SAY(" set"), show(setsockopt(slot->fd, SOL_SOCKET, SO_LINGER, &linger, sizeof linger));
    getsockopt(slot->fd, SOL_SOCKET, SO_LINGER, &linger, &(socklen_t){sizeof linger});
    SAY(" is %d, %d", linger.l_onoff, linger.l_linger);
}

static void do_timeout(Slot *slot) {
    // Listed: timeouts are not rounded to the kernel's ticks. These values are multiples of every tick.
    struct timeval timeout = {below(3), ONE_OF(0, 100000, 1000000, -1)};
    int name = ONE_OF(SO_RCVTIMEO, SO_SNDTIMEO);
    begin(slot, name == SO_RCVTIMEO ? "SO_RCVTIMEO" : "SO_SNDTIMEO");
    if (show(setsockopt(slot->fd, SOL_SOCKET, name, &timeout, sizeof timeout))) return;
    getsockopt(slot->fd, SOL_SOCKET, name, &timeout, &(socklen_t){sizeof timeout});
    SAY(", %ld s %ld us", (long)timeout.tv_sec, (long)timeout.tv_usec);
    setsockopt(slot->fd, SOL_SOCKET, name, &(struct timeval){0, 1000}, sizeof timeout);
}

static int pick_family(void) { return one_in(4) && has_ipv6 ? AF_INET6 : AF_INET; }

// Opens a server and a client, so that most sequences have a connection.
static void do_pair(bool is_udp) {
    Slot *server = free_slot(), *client;
    Address to;
    if (!server) return;
    do_open(server, pick_family(), is_udp);
    do_bind(server);
    if (one_in(3)) do_option(server);
    if (!is_udp && !one_in(6)) do_listen(server);
    if (!(client = free_slot())) return;
    do_open(client, one_in(4) ? pick_family() : server->family, is_udp);
    if (one_in(3)) do_watch(client);
    if (address_for(client, server, &to)) do_connect(client, to);
    if (!is_udp && !one_in(5)) do_accept(server);
    // A connected UDP socket refuses the datagrams of all others.
    if (is_udp && one_in(3) && pick_address(server, &to)) do_connect(server, to);
}

static void step(bool is_udp) {
    Slot *slot = &slots[below(SLOTS)];
    for (int tries = 0; tries < 3 && !slot->is_open; tries++) slot = &slots[below(SLOTS)];
    Address to;
    unsigned choice = below(100);
    if (!slot->is_open) one_in(2) ? do_open(slot, pick_family(), is_udp) : do_pair(is_udp);
    else if (choice < 22) do_send(slot);
    else if (choice < 44) do_receive(slot);
    else if (choice < 52) do_poll(slot);
    else if (choice < 56) do_watch(slot);
    else if (choice < 63) do_wait();
    else if (choice < 71) do_query(slot);
    else if (choice < 77) do_option(slot);
    else if (choice < 79) do_linger(slot);
    else if (choice < 80) do_timeout(slot);
    else if (choice < 84) do_shutdown(slot);
    else if (choice < 88) do_close(slot);
    else if (choice < 90) do_bind(slot);
    else if (choice < 92) do_listen(slot);
    else if (choice < 95) do_accept(slot);
    else if (choice < 96) do_disconnect(slot);
    else if (pick_address(slot, &to)) do_connect(slot, to);
}

static void sequence(long seed) {
    SAY("sequence %ld", seed);
    state = seed;
    port_count = has_ended_connection = has_sent_large = 0;
    queue = epoll_create1(0);
    // Out of 8: the sockets that use UDP.
    unsigned udp_share = ONE_OF(0, 0, 0, 4, 8, 8);
    do_pair(below(8) < udp_share);
    for (int count = 0; count < STEPS; count++) step(below(8) < udp_share);
    for (Slot *slot = slots; slot < slots + SLOTS; slot++) {
        if (!slot->is_open) continue;
        // A reset leaves no port of the machine in TIME_WAIT.
        setsockopt(slot->fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
        close(slot->fd);
        slot->is_open = false;
    }
    close(queue);
    SAY("\n");
}

int main(int count, char **arguments) {
    if (count < 3) return 2;
    setvbuf(stderr, 0, _IOFBF, 1 << 16);
    signal(SIGPIPE, on_broken_pipe);
    FILE *interfaces = fopen("/proc/net/if_inet6", "r");
    has_ipv6 = interfaces && fgetc(interfaces) != EOF;
    for (size_t at = 0; at < sizeof outgoing; at++) outgoing[at] = at * 7 + at / 256;
    for (long first = atol(arguments[1]), seed = first; seed < first + atol(arguments[2]); seed++) sequence(seed);
    fflush(stderr);
    if (count > 3) execv(arguments[3], arguments + 3);
    return 0;
}
