// Changes files in its node's folder in many ways, and logs what disk faults and power failures do to them. The first
// argument is the echo node that runs beside it, the second selects a function in `main`, and the third is passed on.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define MUST(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))
#define IS(name) (!strcmp(way, name))
#define WRITES "pwrite", "pwritev", "sendfile", "copy_file_range", "splice", "aio"
#define EACH(...) for (const char **ways = (const char *[]){__VA_ARGS__, 0}, *way; (way = *ways); ways++)

static aio_context_t context;

static void submit(int operation, int file, const void *bytes, size_t count, off_t offset) {
    struct iocb request = {.aio_data = 7, .aio_lio_opcode = operation, .aio_fildes = file, .aio_buf = (long)bytes};
    request.aio_nbytes = count, request.aio_offset = offset;
    struct iocb copy = request, *list = &request;
    MUST(syscall(SYS_io_submit, context, 1, &list) == 1 && !memcmp(&request, &copy, sizeof copy));
}

static long reap(void) {
    struct io_event event;
    MUST(syscall(SYS_io_getevents, context, 1, 1, &event, 0) == 1 && event.data == 7);
    return event.res < 0 ? (errno = -event.res, -1) : event.res;
}

// Writes with one of the WRITES, and returns the result of the call.
static long put(const char *way, int file, const char *bytes, size_t count, off_t offset) {
    if (IS("pwrite")) return pwrite(file, bytes, count, offset);
    if (IS("pwritev")) return pwritev(file, (struct iovec[]){{(void *)bytes, 1}, {(void *)(bytes + 1), count - 1}}, 2, offset);
    if (IS("aio")) return submit(IOCB_CMD_PWRITE, file, bytes, count, offset), reap();
    int ends[2];
    off_t start = 0;
    MUST(IS("splice") ? !pipe(ends) : (ends[0] = dup(ends[1] = open("/tmp/source", O_RDWR | O_CREAT | O_TRUNC, 0600))) >= 0);
    MUST(write(ends[1], bytes, count) == (long)count && lseek(file, offset, SEEK_SET) == offset);
    long result = IS("splice")     ? splice(ends[0], 0, file, &offset, 1 << 30, 0)
                  : IS("sendfile") ? sendfile(file, ends[0], &start, 1 << 30)
                                   : copy_file_range(ends[0], &start, file, &offset, 1 << 30, 0);
    return close(ends[0]), close(ends[1]), result;
}

static int create(const char *name) { return open(name, O_RDWR | O_CREAT | O_TRUNC, 0600); }

static void sync_folder(const char *name) { MUST(!fsync(open(name, O_RDONLY))); }

// Logs what the last power failure has left of each change, and makes the changes again.
static void change(int syncs) {
    int is_restart = !access("pwrite", F_OK);
#define CHANGES WRITES, "mmap", "mprotect", "mremap", "ftruncate", "O_TRUNC", "fallocate", "link", "moved"
    EACH(CHANGES) {
        char text[4] = "";
        MUST(!is_restart || read(open(way, O_RDONLY), text, 3) >= 0);
        if (is_restart) fprintf(stderr, "%s %s\n", way, !strcmp(text, "old") ? "old" : "new");
        MUST(write(create(way), "old", 3) == 3);
    }
    MUST(write(create("/tmp/moved"), "old", 3) == 3), unlink("/tmp/link"), MUST(!link("link", "/tmp/link")), sync();
    EACH(CHANGES) {
        int file = open(IS("link") ? "/tmp/link" : IS("moved") ? "/tmp/moved" : way, O_RDWR | (IS("O_TRUNC") ? O_TRUNC : 0));
        if (IS("mmap") || IS("mprotect") || IS("mremap")) {
            char *memory = mmap(0, 3, IS("mprotect") ? PROT_READ : PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
            if (IS("mprotect")) MUST(!mprotect(memory, 3, PROT_READ | PROT_WRITE));
            if (IS("mremap")) memory = mremap(memory, 3, 1 << 20, MREMAP_MAYMOVE);
            memcpy(memory, "new", 3), MUST(!syncs || !msync(memory, 3, MS_SYNC));
            continue;
        }
        if (IS("ftruncate")) MUST(!ftruncate(file, 1));
        else if (IS("fallocate")) MUST(!fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, 4096));
        else if (!IS("O_TRUNC")) MUST(put(IS("link") || IS("moved") ? "pwrite" : way, file, "new", 3, 0) == 3);
        if (syncs) MUST(IS("aio") ? (submit(IOCB_CMD_FDSYNC, file, 0, 0, 0), !reap()) : !fsync(file));
        if (IS("moved")) MUST(!rename("/tmp/moved", way)), sync_folder(".");
    }
}

// Logs whether the last power failure has lost the number whose sync it interrupted, and then syncs numbers for ever.
static void interrupt(const char *way) {
    // A power failure does not affect `/tmp`.
    int notes = open("/tmp/notes", O_RDWR | O_CREAT, 0600), file = open("number", O_RDWR | O_CREAT, 0600), folder = open(".", O_RDONLY);
    MUST(!ftruncate(notes, sizeof(long)) && !ftruncate(file, sizeof(long)));
    volatile long *syncing = mmap(0, sizeof(long), PROT_READ | PROT_WRITE, MAP_SHARED, notes, 0);
    long number, *memory = IS("msync") ? mmap(0, sizeof number, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0) : 0;
    MUST(read(file, &number, sizeof number) == sizeof number);
    char name[32];
    while (sprintf(name, "%ld", number + 1), !access(name, F_OK)) number++;
    if (*syncing) fprintf(stderr, "%s\n", number == *syncing ? "kept" : number == *syncing - 1 ? "lost" : "lost too much");
    *syncing = 0, sync();
    if (IS("O_DSYNC")) file = open("number", O_RDWR | O_DSYNC);
    for (;;) {
        sprintf(name, "%ld", ++number);
        if (IS("folder")) MUST(!mkdir(name, 0700));
        else if (memory) *memory = number;
        else if (!IS("O_DSYNC") && !IS("RWF_SYNC")) MUST(pwrite(file, &number, sizeof number, 0) > 0);
        *syncing = number;
        if (IS("O_DSYNC") || IS("RWF_SYNC")) MUST(pwritev2(file, &(struct iovec){&number, sizeof number}, 1, 0, IS("RWF_SYNC") ? RWF_SYNC : 0) > 0);
        else if (IS("aio")) submit(IOCB_CMD_FSYNC, file, 0, 0, 0), MUST(!reap());
        else if (IS("sync")) sync();
        else MUST(!(memory ? msync(memory, sizeof number, MS_SYNC) : IS("syncfs") ? syncfs(file) : IS("fdatasync") ? fdatasync(file) : fsync(IS("folder") ? folder : file)));
        *syncing = 0;
    }
}

// Logs whether a write has survived whose sync was submitted, but whose event was not taken.
static void forget_to_reap(void) {
    char text[4] = "";
    if (read(open("file", O_RDONLY), text, 3) == 3) fprintf(stderr, "%s\n", text);
    int file = create("file");
    MUST(write(file, "old", 3) == 3), sync(), MUST(pwrite(file, "new", 3, 0) == 3), submit(IOCB_CMD_FSYNC, file, 0, 0, 0);
}

// Logs which of two pages the last power failure has kept, and writes them again.
static void reorder(void) {
    char kept[] = "--";
    int file = open("file", O_RDONLY);
    if (pread(file, kept, 1, 0) + pread(file, kept + 1, 1, 4096) == 2) fprintf(stderr, "%s\n", kept);
    file = create("file");
    MUST(pwrite(file, "-", 1, 0) + pwrite(file, "-", 1, 4096) == 2), sync();
    MUST(pwrite(file, "1", 1, 0) + pwrite(file, "2", 1, 4096) == 2);
}

// Logs whether a file has survived that was created under one name of its folder, which was synced under another.
static void name(const char *way) {
    if (!access("a", F_OK)) fprintf(stderr, "%s\n", access("a/b/file", F_OK) && access("a/c/file", F_OK) ? "lost" : "kept");
    rename("a/c", "a/b"), unlink("a/b/file"), mkdir("a", 0700), mkdir("a/b", 0700), mkdir("b", 0700);
    char *absolute = realpath("a/b", 0);
    MUST((!symlink("a/b", "relative") && !symlink(absolute, "/tmp/absolute") && !symlink("a/b/file", "dangling")) || errno == EEXIST);
    sync();
    int folder = open(IS("dirfd") ? "relative" : ".", O_RDONLY);
    const char *path = IS("relative") ? "relative/file" : IS("absolute") ? "/tmp/absolute/file" : IS("dots") ? "relative/../b/file"
                       : IS("dangling") ? "dangling" : IS("dirfd") ? "file" : "a/b/file";
    MUST(openat(folder, path, O_WRONLY | O_CREAT, 0600) >= 0), usleep(1);
    if (IS("renamed")) MUST(!rename("a/b", "a/c"));
    sync_folder(IS("renamed") ? "a/c" : IS("other") ? "b" : "a/b");
}

static int is_full(void) {
    struct statvfs volume;
    return !statvfs(".", &volume) && !volume.f_bavail;
}

// Appends twice during each `disk-full`, each time in another way, and logs the outcomes.
static void fill(void) {
    static char bytes[10000];
    for (int file = create("file");;) {
        EACH(WRITES) {
            while (!is_full()) usleep(10000);
            long first = put(way, file, bytes, sizeof bytes, 0), length = lseek(file, 0, SEEK_END);
            MUST(length == (first < 0 ? 0 : first) && put(way, file, bytes, sizeof bytes, length) < 0 && errno == ENOSPC);
            if (first >= 0) fprintf(stderr, "%s %s\n", way, first < (long)sizeof bytes ? "short" : "whole");
            while (is_full()) usleep(10000);
            MUST(!ftruncate(file, 0));
        }
    }
}

// Prepares the second block of several files, and logs whether a full disk lets it be written and reserved.
static void reserve(void) {
#define PREPARATIONS "reserved", "extended", "written", "mapped", "short", "truncated", "sparse", "punched"
    EACH(PREPARATIONS) {
        int file = create(way), mode = IS("extended") || IS("punched") ? 0 : FALLOC_FL_KEEP_SIZE;
        if (IS("sparse") || IS("written") || IS("mapped")) MUST(!ftruncate(file, 8192));
        else MUST(!fallocate(file, mode, 0, IS("short") ? 4096 : 8192));
        if (IS("written")) MUST(pwrite(file, "x", 1, 5000) == 1);
        if (IS("mapped")) *((char *)mmap(0, 8192, PROT_WRITE, MAP_SHARED, file, 0) + 5000) = 1;
        if (IS("truncated")) create(way);
        if (IS("punched")) MUST(!fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 4096, 4096));
    }
    while (!is_full()) usleep(10000);
    EACH(PREPARATIONS) {
        int file = open(way, O_RDWR), is_written = pwrite(file, "x", 1, 4096) == 1;
        fprintf(stderr, "%s %s %s\n", way, is_written ? "ok" : "full", fallocate(file, 0, 4096, 4096) ? "full" : "ok");
    }
}

// Logs whether a write has survived that was followed only by syncs that fail or that concern other file systems.
static void sync_in_vain(void) {
    char text[4] = "";
    if (read(open("file", O_RDONLY), text, 3) == 3) fprintf(stderr, "%s\n", text);
    int file = create("file"), path = open("file", O_PATH);
    MUST(write(file, "old", 3) == 3), sync(), MUST(pwrite(file, "new", 3, 0) == 3);
    MUST(fsync(path) && fdatasync(path) && syncfs(path) && syncfs(-1) && errno == EBADF);
    MUST(msync(mmap(0, 3, PROT_READ, MAP_SHARED, file, 0), 3, MS_SYNC | 64) && errno == EINVAL);
    MUST(!syncfs(open("/dev/shm", O_RDONLY)) && !syncfs(open("/proc/version", O_RDONLY)));
}

static double age_of(struct statx_timestamp time) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec - time.tv_sec + (now.tv_nsec - time.tv_nsec) / 1e9;
}

// Changes files a second after their creation, and logs the ages of their four times two seconds later.
static void age(void) {
    EACH("untouched", "touched", "chmod", "stdout", "mapped") {
        struct statx status;
        int file = create(way);
        MUST(!ftruncate(file, 1)), sleep(1);
        if (IS("touched")) MUST(!futimens(file, 0));
        if (IS("chmod")) MUST(!chmod(way, 0400));
        if (IS("stdout")) MUST(write(dup2(file, 1), "x", 1) == 1);
        if (IS("mapped")) *(char *)mmap(0, 1, PROT_WRITE, MAP_SHARED, file, 0) = 1;
        sleep(2), MUST(!statx(AT_FDCWD, way, 0, STATX_ALL, &status));
        fprintf(stderr, "%s %.0f %.0f ", way, age_of(status.stx_btime), age_of(status.stx_atime));
        fprintf(stderr, "%.0f %.0f\n", age_of(status.stx_mtime), age_of(status.stx_ctime));
    }
}

// Logs the outcome of each way to write, and of an asynchronous sync, a second after the start. Keeps a file mapped.
static void fail(void) {
    int file = create("file");
    MUST(!ftruncate(file, 3) && mmap(0, 3, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0) != MAP_FAILED), sleep(1);
    EACH(WRITES) fprintf(stderr, "%s ", put(way, file, "new", 3, 0) == 3 ? "ok" : errno == EIO ? "EIO" : "other");
    submit(IOCB_CMD_FSYNC, file, 0, 0, 0), fprintf(stderr, "%s\n", !reap() ? "ok" : errno == EIO ? "EIO" : "other");
}

// Leaves unsynced data in this many files.
static void scatter(int count) {
    char name[32];
    while (count--) sprintf(name, "%d", count), MUST(write(create(name), "new", 3) == 3);
}

static int waited_file, waited_pipe[2];

static void *await_others(void *unused) {
    fprintf(stderr, "wrote %ld, ", reap());
    fprintf(stderr, "spliced %ld\n", (long)splice(waited_pipe[0], 0, waited_file, 0, 100, 0));
    return unused;
}

// Lets a thread wait for an event and for data to splice, which come later.
static void wait_for_others(void) {
    pthread_t thread;
    struct io_event event;
    char text[4] = "";
    MUST(!syscall(SYS_io_getevents, context, 1, 1, &event, &(struct timespec){0, 100000000}));
    waited_file = create("file"), MUST(!pipe(waited_pipe) && !pthread_create(&thread, 0, await_others, 0));
    usleep(100000), submit(IOCB_CMD_PWRITE, waited_file, "new", 3, 0);
    usleep(100000), MUST(write(waited_pipe[1], "ab", 2) == 2 && !pthread_join(thread, 0));
    submit(IOCB_CMD_PREAD, waited_file, text, 3, 0), MUST(reap() == 3), fprintf(stderr, "%s\n", text);
}

int main(int count, char **arguments) {
    MUST(count == 4);
    if (fork()) return execl(arguments[1], arguments[1], (char *)0);
    MUST(!chdir(getenv("GLOOMERS_NODE_DIR")) && !syscall(SYS_io_setup, 8, &context));
    const char *way = arguments[2];
    if (IS("change")) change(!strcmp(arguments[3], "synced"));
    if (IS("interrupt")) interrupt(arguments[3]);
    if (IS("forget-to-reap")) forget_to_reap();
    if (IS("reorder")) reorder();
    if (IS("name")) name(arguments[3]);
    if (IS("fill")) fill();
    if (IS("reserve")) reserve();
    if (IS("sync-in-vain")) sync_in_vain();
    if (IS("age")) age();
    if (IS("fail")) fail();
    if (IS("wait")) wait_for_others();
    if (IS("scatter")) scatter(atoi(arguments[3]));
    if (IS("share")) MUST(create("/dev/shm/file") >= 0);
    while (IS("watch-space") && !is_full()) usleep(10000);
    return pause();
}
