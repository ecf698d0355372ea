// What the kernel tells a program about signals, timers, processes, locks and descriptors. Each line on stderr is a
// fact; a run in virtual time must print the same as one in real time. Then it executes its argument, if it has one;
// with a second one, it also shows the random bytes that it got.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/select.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/timex.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define MS 1000000L
#define SAY(...) fprintf(stderr, __VA_ARGS__)

static volatile siginfo_t told;
static volatile int count, overrun;
static timer_t timer;

static void on_signal(int signal, siginfo_t *info, void *context) {
    (void)signal; (void)context;
    told = *info;
    count++;
    if (info->si_code == SI_TIMER && timer_getoverrun(timer) > overrun) overrun = timer_getoverrun(timer);
}
static void on_timer(union sigval value) { count = value.sival_int; }
static void catch(int signal) {
    struct sigaction action = {.sa_sigaction = on_signal, .sa_flags = SA_SIGINFO | SA_RESTART};
    sigaction(signal, &action, 0);
}
static void nap(long ns) {
    struct timespec left = {ns / 1000000000, ns % 1000000000};
    while (nanosleep(&left, &left) && errno == EINTR);
}
static void await(int wanted) { while (count != wanted) nap(MS); }
static sigset_t block(int signal) {
    sigset_t set;
    sigemptyset(&set); sigaddset(&set, signal); sigprocmask(SIG_BLOCK, &set, 0);
    return set;
}

static void signals(void) {
    union sigval value = {.sival_ptr = (void *)42};
    catch(SIGUSR1);
    sigqueue(getpid(), SIGUSR1, value);
    SAY("sigqueue: code %d, value %p, own number %d\n", told.si_code, told.si_value.sival_ptr, told.si_pid == getpid());
    kill(getpid(), SIGUSR1);
    SAY("kill: code %d, own number %d, own user %d\n", told.si_code, told.si_pid == getpid(), told.si_uid == getuid());
    raise(SIGUSR1);
    SAY("raise: code %d, own number %d\n", told.si_code, told.si_pid == getpid());

    catch(SIGCHLD); count = 0;
    pid_t child = fork();
    if (child == 0) _exit(3);
    await(1);
    int status = 0;
    SAY("SIGCHLD: code %d, status %d, the child %d, ", told.si_code, told.si_status, told.si_pid == child);
    SAY("which can be awaited %d\n", waitpid(told.si_pid, &status, 0) == child && WEXITSTATUS(status) == 3);
    signal(SIGCHLD, SIG_DFL);
    child = fork();
    if (child == 0) { kill(getppid(), SIGUSR1); _exit(0); }
    waitpid(child, &status, 0);
    SAY("kill by a child: its number %d\n", told.si_pid == child);

    sigset_t set = block(SIGRTMIN);
    siginfo_t info; value.sival_int = 9;
    sigqueue(getpid(), SIGRTMIN, value); kill(getpid(), SIGRTMIN);
    for (int i = 0; i < 2; i++) {
        sigwaitinfo(&set, &info);
        SAY("sigwaitinfo: code %d, own number %d, value %d\n", info.si_code, info.si_pid == getpid(), i ? 0 : info.si_int);
    }
    int descriptor = signalfd(-1, &set, 0);
    struct signalfd_siginfo records[3];
    sigqueue(getpid(), SIGRTMIN, value); kill(getpid(), SIGRTMIN);
    ssize_t size = read(descriptor, records, sizeof records);
    SAY("signalfd: %zd records, codes %d and %d", size / sizeof *records, records[0].ssi_code, records[1].ssi_code);
    pid_t first = records[0].ssi_pid, second = records[1].ssi_pid;
    SAY(", own numbers %d, value %d\n", first == getpid() && second == getpid(), records[0].ssi_int);
    close(descriptor);

    set = block(SIGCHLD);
    descriptor = signalfd(-1, &set, 0);
    int queue = epoll_create1(0);
    struct epoll_event event = {.events = EPOLLIN};
    epoll_ctl(queue, EPOLL_CTL_ADD, descriptor, &event);
    // The child ends during a read, during epoll_wait, and before it.
    for (int way = 0; way < 3; way++) {
        if ((child = fork()) == 0) { nap(5 * MS); _exit(way); }
        if (way == 2) nap(10 * MS);
        if (way > 0) SAY("events %d, ", epoll_wait(queue, &event, 1, 5000));
        size = read(descriptor, records, sizeof records);
        SAY("signalfd for SIGCHLD: status %d, the child %d\n", records[0].ssi_status, (pid_t)records[0].ssi_pid == wait(0));
    }
    for (int once = 0; once < 2; once++) {
        epoll_ctl(queue, EPOLL_CTL_MOD, descriptor, &(struct epoll_event){.events = EPOLLIN | (once ? EPOLLONESHOT : EPOLLET)});
        raise(SIGCHLD);
        for (int i = 0; i < 2; i++) SAY("a signal that is reported once: %d\n", epoll_wait(queue, &event, 1, 10));
        size = read(descriptor, records, sizeof records);
    }
    close(queue); close(descriptor); sigprocmask(SIG_UNBLOCK, &set, 0);
}

static void timers(void) {
    struct itimerspec once = {{0, 0}, {0, MS}}, often = {{0, MS}, {0, MS}};
    struct sigevent how = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR1, .sigev_value.sival_ptr = (void *)77};
    count = 0;
    timer_create(CLOCK_MONOTONIC, &how, &timer); timer_settime(timer, 0, &once, 0); await(1);
    SAY("timer: code %d, value %p, overrun %d\n", told.si_code, told.si_value.sival_ptr, overrun);
    timer_delete(timer);
    how.sigev_signo = SIGRTMIN + 1; catch(SIGRTMIN + 1); count = 0;
    sigset_t set = block(SIGRTMIN + 1);
    timer_create(CLOCK_MONOTONIC, &how, &timer); timer_settime(timer, 0, &often, 0); nap(10 * MS + MS / 2);
    sigprocmask(SIG_UNBLOCK, &set, 0);
    SAY("timer whose signal is blocked: overrun of ten periods %d, value %p\n", overrun >= 9, told.si_value.sival_ptr);
    timer_delete(timer);
    struct sigevent calls = {.sigev_notify = SIGEV_THREAD, .sigev_notify_function = on_timer, .sigev_value.sival_int = 5};
    once.it_value.tv_nsec = MS; count = 0;
    timer_create(CLOCK_MONOTONIC, &calls, &timer); timer_settime(timer, 0, &once, 0); await(5);
    SAY("timer that calls a function: %d\n", count);
    timer_delete(timer);
    catch(SIGALRM); count = 0;
    struct itimerval soon = {{0, 0}, {0, 1000}};
    setitimer(ITIMER_REAL, &soon, 0); await(1);
    SAY("setitimer: code %d, number %d\n", told.si_code, told.si_pid);
    alarm(100);
    int rests[] = {alarm(1), 0};
    nap(MS); rests[1] = alarm(0);
    SAY("alarm: had left %d and %d s\n", rests[0], rests[1]);

    int descriptor = timerfd_create(CLOCK_MONOTONIC, 0), same = dup(descriptor);
    uint64_t expired = 0;
    struct iovec buffer = {&expired, sizeof expired};
    timerfd_settime(descriptor, 0, &often, 0); nap(10 * MS + MS / 2);
    ssize_t size = readv(descriptor, &buffer, 1);
    SAY("readv of a timerfd after ten periods: %zd bytes, %d\n", size, expired >= 10);
    close(descriptor); nap(5 * MS);
    size = read(same, &expired, sizeof expired);
    SAY("read of its duplicate after five more: %zd bytes, %d\n", size, expired >= 5);
    pid_t child = fork();
    if (child == 0) _exit(read(same, &expired, sizeof expired) == 8 && expired >= 1 ? 7 : 0);
    int status; waitpid(child, &status, 0);
    SAY("read by a child: %d\n", WEXITSTATUS(status));
    close(same);
}

static void *idle(void *nothing) { nap(20 * MS); return nothing; }

static void numbers(void) {
    struct sched_param parameters = {0};
    SAY("own number: sched_getparam %d, getpriority %d, ", sched_getparam(getpid(), &parameters), getpriority(PRIO_PROCESS, getpid()));
    int set = setpriority(PRIO_PROCESS, getpid(), 7);
    SAY("setpriority %d, then %d, setpgid %d\n", set, getpriority(PRIO_PROCESS, 0), setpgid(getpid(), 0));
    pthread_t other; char name[16] = "";
    pthread_create(&other, 0, idle, 0);
    int named = pthread_setname_np(other, "worker");
    pthread_getname_np(other, name, sizeof name);
    SAY("another thread: name %d %s, scheduling %d\n", named, name, pthread_setschedparam(other, SCHED_OTHER, &parameters));
    pthread_join(other, 0);
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/stat", getpid());
    int own = open(path, O_RDONLY), stranger = open("/proc/999999999/stat", O_RDONLY);
    SAY("/proc: own %d, of nobody %d, path unchanged %d\n", own >= 0, stranger, strlen(path) < 20 && atoi(path + 6) == getpid());
    close(own);
    struct stat file;
    char target[256];
    snprintf(path, sizeof path, "/proc/%d/exe", getpid());
    SAY("/proc: stat %d, access %d, readlink %d\n", stat(path, &file), access(path, X_OK), readlink(path, target, sizeof target) > 0);
    char self[16] = "";
    snprintf(path, sizeof path, "/proc/%d", getppid());
    SAY("/proc: self %d, the parent %d\n", readlink("/proc/self", self, 15) > 0 && atoi(self) == getpid(), stat(path, &file));
    glob_t tasks;
    SAY("/proc: a listed thread can be opened %d\n", !glob("/proc/self/task/*/stat", 0, 0, &tasks) && fopen(tasks.gl_pathv[0], "r"));

    int ends[2], lock = fileno(tmpfile());
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    catch(SIGIO); count = 0;
    int owned = fcntl(ends[0], F_SETOWN, getpid());
    fcntl(ends[0], F_SETFL, O_ASYNC);
    if (write(ends[1], "x", 1) != 1) abort();
    await(1);
    SAY("SIGIO: %d, owner %d", owned, fcntl(ends[0], F_GETOWN) == getpid());
    struct f_owner_ex owner = {F_OWNER_TID, gettid()};
    owned = fcntl(ends[0], F_SETOWN_EX, &owner);
    SAY(", and again %d, %d\n", owned, owner.pid == gettid() && !fcntl(ends[0], F_GETOWN_EX, &owner) && owner.pid == gettid());
    fcntl(ends[0], F_SETFL, 0); close(ends[0]); close(ends[1]);
    struct flock all = {.l_type = F_WRLCK};
    fcntl(lock, F_SETLK, &all);
    pid_t child = fork();
    if (child == 0) _exit(!fcntl(lock, F_GETLK, &all) && all.l_pid == getppid() ? 7 : 0);
    int status; waitpid(child, &status, 0);
    SAY("who holds a lock: %d\n", WEXITSTATUS(status));
    struct rlimit limit;
    int limits = prlimit(getpid(), RLIMIT_NOFILE, 0, &limit), nobody = prlimit(999999999, RLIMIT_NOFILE, 0, &limit);
    SAY("limits: own %d, of nobody %d %d\n", limits, nobody, errno);
}

static pthread_mutex_t *mutex;
static volatile int *is_taken;
static void *dies(void *late) { pthread_mutex_lock(mutex); *is_taken = 1; nap((long)late); return 0; }

static void locks(void) {
    mutex = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    is_taken = (int *)(mutex + 1);
    for (int kind = 0; kind < 4; kind++) {
        *is_taken = 0;
        pthread_mutexattr_t robust;
        pthread_mutexattr_init(&robust);
        pthread_mutexattr_setrobust(&robust, PTHREAD_MUTEX_ROBUST);
        pthread_mutexattr_setpshared(&robust, PTHREAD_PROCESS_SHARED);
        if (kind == 3) pthread_mutexattr_setprotocol(&robust, PTHREAD_PRIO_INHERIT);
        pthread_mutex_init(mutex, &robust);
        pthread_t owner; pid_t child = 0;
        if (kind == 2 && (child = fork()) == 0) { dies((void *)(20 * MS)); _exit(0); }
        if (kind != 2) pthread_create(&owner, 0, dies, kind ? (void *)(20 * MS) : 0);
        if (kind == 0) pthread_join(owner, 0); else while (!*is_taken) nap(10 * MS);
        int died = pthread_mutex_lock(mutex), mended = pthread_mutex_consistent(mutex);
        SAY("robust mutex %d: %s, mended %d, ", kind, strerror(died), mended);
        int unlocked = pthread_mutex_unlock(mutex), locked = pthread_mutex_lock(mutex);
        SAY("unlocked %d, locked %d\n", unlocked, locked);
        if (kind == 2) waitpid(child, 0, 0); else if (kind) pthread_join(owner, 0);
    }
}

static int shows_random;

static void descriptors(void) {
    int ends[2]; char byte;
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    struct timeval timeout = {0, 2000};
    setsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    int got = recv(ends[0], &byte, 1, 0);
    SAY("recv that times out: %d %s\n", got, strerror(errno));
    got = select(0, 0, 0, 0, &timeout);
    SAY("select that times out: %d, %ld us left\n", got, timeout.tv_sec * 1000000 + timeout.tv_usec);
    pid_t child = fork();
    if (child == 0) { nap(100 * MS); _exit(write(ends[1], "x", 1) != 1); }
    fd_set set; FD_ZERO(&set); FD_SET(ends[0], &set);
    timeout = (struct timeval){100, 0};
    got = select(ends[0] + 1, &set, 0, 0, &timeout);
    SAY("select: %d, less than the whole is left %d\n", got, timeout.tv_sec == 99 && timeout.tv_usec <= 900000);
    waitpid(child, 0, 0);
    struct epoll_event event;
    int poll = epoll_create1(0), closed = epoll_wait(999, &event, 1, -1), error = errno;
    SAY("epoll_wait of a closed descriptor: %d %s, ", closed, strerror(error));
    got = epoll_wait(poll, &event, 0, -1); SAY("for no events: %d %s\n", got, strerror(errno));
    int pipes[2];
    if (pipe(pipes)) abort();
    got = read(pipes[1], &byte, 1); SAY("read of the other end: %d %s\n", got, strerror(errno));
    struct timex clock = {0};
    adjtimex(&clock); SAY("adjtimex: %ld s from time()\n", clock.time.tv_sec - time(0));
    int device = open("/dev/urandom", O_RDONLY);
    uint64_t random[4] = {0}; struct iovec halves[2] = {{random, 8}, {random + 1, 8}};
    ssize_t size = readv(device, halves, 2) + pread(device, random + 2, 8, 0) + preadv(device, &(struct iovec){random + 3, 8}, 1, 0);
    SAY("random bytes: %zd, all drawn %d\n", size, random[0] && random[1] && random[2] && random[3]);
    if (shows_random) SAY("%lx %lx %lx %lx\n", random[0], random[1], random[2], random[3]);
}

// The process IDs within clock IDs, socket options and locks.
static void embedded_ids(void) {
    int ends[2], file = memfd_create("locked", 0);
    struct flock lock = {.l_type = F_WRLCK};
    if (socketpair(AF_UNIX, SOCK_STREAM, 0, ends) || fcntl(file, F_SETLK, &lock)) abort();
    struct ucred peer;
    getsockopt(ends[0], SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer});
    fcntl(file, F_OFD_GETLK, &lock);
    SAY("own ID from SO_PEERCRED %d, from F_OFD_GETLK %d\n", peer.pid == getpid(), lock.l_pid == getpid());
    clockid_t clock;
    struct timespec time;
    pthread_getcpuclockid(pthread_self(), &clock);
    SAY("clock of the thread: %d %d\n", clock_getres(clock, &time), clock_gettime(clock, &time));
    pid_t child = fork();
    if (child == 0) _exit(pause());
    SAY("clock of the process: %d\n", clock_getcpuclockid(getpid(), &clock));
    SAY("clock of a child: %d\n", clock_getcpuclockid(child, &clock));
    kill(child, SIGKILL); waitpid(child, 0, 0);
    SAY("clock of a former child: %d %d\n", clock_getres(clock, &time), clock_gettime(clock, &time));
}

int main(int arguments, char **argument) {
    shows_random = arguments > 2;
    setvbuf(stderr, 0, _IOLBF, 1 << 12);
    signals(); timers(); numbers(); locks(); descriptors(); embedded_ids();
    SAY("all facts told\n");
    if (arguments > 1) execl(argument[1], argument[1], (char *)0);
    return 0;
}
