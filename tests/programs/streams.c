// Replaces its stdin and stdout in the way that the second argument names, and then becomes the echo node in the first
// argument. It stays a single thread. It logs what the last power failure has left of a write to the replaced stdout.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define IS(name) (!strcmp(arguments[2], name))
enum { SAVED_STDIN = 20, SAVED_STDOUT };

int main(int count, char **arguments) {
    assert(count == 3);
    if (!IS("executed")) dup2(0, SAVED_STDIN), dup2(1, SAVED_STDOUT);
    if (IS("exec")) {
        fcntl(0, F_SETFD, FD_CLOEXEC), fcntl(1, F_SETFD, FD_CLOEXEC);
        return execl(arguments[0], arguments[0], arguments[1], "executed", (char *)0);
    }
    if (IS("close") || (IS("close_range") && syscall(SYS_close_range, 0, 1, 0))) close(0), close(1);
    assert(!chdir(getenv("GLOOMERS_NODE_DIR")));
    int input = open("/dev/zero", O_RDWR), file = open("file", O_RDWR | O_CREAT, 0600);
    if (IS("dup2")) dup2(input, 0), dup2(file, 1);

    // The original stdin never becomes writable.
    assert(poll(&(struct pollfd){.fd = 0, .events = POLLOUT}, 1, 10) == 1);
    char text[4] = "";
    if (pread(1, text, 3, 0) == 3) fprintf(stderr, "%s\n", text);
    assert(pwrite(1, "old", 3, 0) == 3);
    sync();
    assert(write(1, "new", 3) == 3);

    dup2(SAVED_STDIN, 0), dup2(SAVED_STDOUT, 1);
    return execl(arguments[1], arguments[1], (char *)0);
}
