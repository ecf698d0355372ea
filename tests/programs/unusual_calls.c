// Makes system calls that virtual time does not simulate, prints their results, and then executes its argument.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void tell(const char *name, long result) { fprintf(stderr, "%s: %d\n", name, result < 0 ? errno : 0); }

int main(int count, char **arguments) {
    int file = memfd_create("pages", 0);
    tell("ftruncate", ftruncate(file, 1 << 16));
    void *pages = mmap(NULL, 1 << 16, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    tell("madvise", madvise(pages, 1 << 16, MADV_REMOVE));
    tell("chroot", chroot("/no/such/folder"));
    tell("unknown", syscall(999));
    tell("lseek", lseek(file, 7, SEEK_SET));
    tell("open", open("no\nfile", O_WRONLY | O_APPEND));
    tell("nanosleep", nanosleep(&(struct timespec){.tv_sec = 2}, NULL));
    return count > 1 ? execv(arguments[1], arguments + 1) : 0;
}
