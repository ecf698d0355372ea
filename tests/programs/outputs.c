// An echo node with an idle second thread, so that the tracer traps all of its writes. It reaches the pipe of its
// stdout in the way that its argument names. It changes its file descriptors only after its second reply.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#define IS(name) (!strcmp(way, name))
static const char *way;
static int output = 1, ends[2];

static void *idle(void *unused) {
    for (;;) pause();
    return NULL;
}

static int replace_stderr(void *unused) { return dup2(1, 2) != 2; }

// Keeps the tracer from adding a filter.
static void refuse_filters(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_seccomp, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    assert(!prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, filter}));
}

static void move_output(const char *program) {
    static _Alignas(16) char stack[1 << 16];
    if (IS("close") || (IS("close_range") && syscall(SYS_close_range, 2, 2, 0))) close(2);
    if (IS("dup") || IS("close") || IS("close_range")) output = dup(1);
    if (IS("dup2")) output = dup2(1, 2);
    if (IS("shared")) waitpid(clone(replace_stderr, stack + sizeof stack, CLONE_FILES | SIGCHLD, 0), 0, 0), output = 2;
    if (IS("exec")) fcntl(2, F_SETFD, FD_CLOEXEC), execl(program, program, "dup", (char *)0);
    if (IS("fork") && fork()) idle(0);
}

static void send_line(char *line, int length) {
    struct iovec part = {line, length};
    if (IS("tee") || IS("splice")) assert(write(ends[1], line, length) == length);
    // Time passes, so that no earlier call makes the tracer look for this line.
    usleep(100);
    if (IS("tee")) assert(tee(ends[0], 1, length, 0) == length && read(ends[0], line, length) == length);
    else if (IS("splice")) assert(splice(ends[0], 0, 1, 0, length, 0) == length);
    else if (IS("vmsplice")) assert(vmsplice(1, &part, 1, 0) == length);
    else if (IS("writev")) assert(writev(1, &part, 1) == length);
    else assert(write(output, line, length) == length);
}

int main(int count, char **arguments) {
    assert(count == 2);
    way = arguments[1];
    if (IS("refused")) refuse_filters();
    if (IS("tee") || IS("splice")) assert(!pipe(ends));
    pthread_create(&(pthread_t){0}, 0, idle, 0);
    char line[999], reply[999], client[99], echo[99];
    for (int replies = 1; fgets(line, sizeof line, stdin); replies++) {
        char *text = strstr(line, "\"echo\":");
        sscanf(strstr(line, "\"src\":") + 7, "%98[^\"]", client);
        int length = sprintf(reply, "{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"in_reply_to\":%d,", client,
                             atoi(strstr(line, "\"msg_id\":") + 9));
        if (text) sscanf(text + 8, "%98[^\"]", echo), length += sprintf(reply + length, "\"echo\":\"%s\",", echo);
        send_line(reply, length + sprintf(reply + length, "\"type\":\"%s_ok\"}}\n", text ? "echo" : "init"));
        if (replies == 2) move_output(arguments[0]);
    }
}
