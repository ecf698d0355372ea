// Makes random sequences of file calls, and prints each result and the files' metadata on stderr. A run in virtual time
// must print the same as one on the real kernel.
//
//     file_sequences FIRST_SEED COUNT FOLDER [PROGRAM TO RUN BESIDE IT]
//
// Each sequence has its own subfolder. All sequences advance in rounds, between which the clock of the file system
// ticks, and a time is printed as the number of its round. A call that meets a disk fault is repeated, so a fault must
// leave no trace. A comment that starts with "Varies:" marks each place that avoids a difference between file systems.
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define SAY(...) fprintf(stderr, __VA_ARGS__)
#define MUST(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))
#define LENGTH(array) (sizeof(array) / sizeof *(array))
#define ONE_OF(...) ((int[]){__VA_ARGS__}[below(LENGTH(((int[]){__VA_ARGS__})))])
#define RETRY(call) ({ long value; while ((value = (call)) < 0 && has_met_fault()) {} value; })
#define CALL(call) tell(#call, RETRY(call))

enum { SLOTS = 3, ROUNDS = 15, STEPS = 4, MAX_COUNT = 9000, LONG_AGO = 1000 };

typedef struct {
    uint64_t state;
    int seed, folder, files[SLOTS];
} Sequence;

static const char *const NAMES[] = {"a", "a", "a", "a", "b", "b", "b", "c", "c", "d", "d/a", "d/b", "a/", "c/../b"};
static Sequence *current;
static const char *root;
static int64_t round_starts[ROUNDS];
static int rounds, source;
static char bytes[MAX_COUNT];

static unsigned below(unsigned limit) {
    current->state = current->state * 6364136223846793005u + 1442695040888963407u;
    return (current->state >> 33) % limit;
}

// Only the simulation has faults that end.
static bool has_met_fault(void) {
    return (errno == EIO || errno == ENOSPC) && getenv("GLOOMERS_NODE_DIR") && !usleep(500);
}

static long tell(const char *call, long result) {
    if (result < 0) SAY(" %s: %s;", call, strerror(errno));
    else SAY(" %s: %ld;", call, result);
    return result;
}

static int64_t nanos(struct timespec time) { return time.tv_sec * 1000000000 + time.tv_nsec; }

static int64_t file_clock(void) {
    struct stat status;
    MUST(!futimens(source, 0) && !fstat(source, &status));
    return nanos(status.st_mtim);
}

static void begin_round(void) {
    int64_t before = file_clock();
    do usleep(1000);
    while ((round_starts[rounds] = file_clock()) == before);
    rounds++;
}

static void tell_time(const char *name, struct timespec time) {
    int round = rounds;
    while (round && nanos(time) < round_starts[round - 1]) round--;
    if (time.tv_sec < LONG_AGO) SAY(" %s at %ld s", name, (long)time.tv_sec);
    else SAY(" %s in round %d", name, round);
}

static void describe(int file, const char *path, int flags) {
    struct stat status;
    struct statx extended;
    if (CALL(*path ? fstatat(file, path, &status, flags) : fstat(file, &status))) return;
    MUST(!statx(file, path, flags | AT_EMPTY_PATH, STATX_BASIC_STATS, &extended));
    // Varies: the size and the link count of a folder, the number of blocks, and whether a read sets the access time.
    SAY(" mode %o", status.st_mode & ~S_ISGID);
    if (!S_ISDIR(status.st_mode)) SAY(" size %ld links %d %d", status.st_size, (int)status.st_nlink, extended.stx_nlink);
    // Varies: the times of a removed folder.
    if (S_ISDIR(status.st_mode) && !*path) return;
    tell_time("modified", status.st_mtim);
    tell_time("and", (struct timespec){extended.stx_mtime.tv_sec, extended.stx_mtime.tv_nsec});
    // Varies: whether the removal of the last name is a change.
    if (status.st_nlink) tell_time("changed", status.st_ctim);
}

// Draws a path, which is either absolute or relative to the sequence's folder.
static const char *draw_path(char *absolute) {
    const char *name = NAMES[below(LENGTH(NAMES))];
    bool is_absolute = !below(3);
    SAY(" %s%s", is_absolute ? "/" : "", name);
    snprintf(absolute, PATH_MAX, "%s/%d/%s", root, current->seed, name);
    return is_absolute ? absolute : name;
}

static const struct timespec *draw_times(void) {
    static struct timespec times[2];
    for (int at = 0; at < 2; at++) times[at].tv_sec = below(LONG_AGO), times[at].tv_nsec = ONE_OF(0, UTIME_NOW, UTIME_OMIT);
    return below(3) ? times : 0;
}

static void do_open(int *file, const char *path) {
    int flags = ONE_OF(O_RDWR, O_RDWR, O_RDWR, O_RDWR, O_WRONLY, O_RDONLY, O_PATH);
    flags |= ONE_OF(0, O_CREAT, O_CREAT, O_CREAT);
    flags |= ONE_OF(0, 0, 0, O_TRUNC, O_TRUNC, O_APPEND, O_APPEND, O_EXCL, O_NOFOLLOW, O_DSYNC);
    if (!below(12)) path = ".", flags = ONE_OF(O_RDWR | O_TMPFILE, O_RDONLY);
    int opened = RETRY(openat(current->folder, path, flags, 0600));
    SAY(" flags %o", flags);
    if (!tell("open", opened < 0 ? -1 : 0)) close(*file), *file = opened;
}

static void do_list(void) {
    struct dirent **entries;
    int count = scandirat(current->folder, ".", &entries, 0, alphasort);
    for (int at = 0; at < count; at++) SAY(" %s", entries[at]->d_name);
}

static void path_step(int *file) {
    char first[PATH_MAX], second[PATH_MAX], link[32];
    const char *path = draw_path(first), *other = draw_path(second), *target = NAMES[below(LENGTH(NAMES))];
    int folder = current->folder, follow = ONE_OF(0, AT_SYMLINK_NOFOLLOW), length = ONE_OF(0, 5, 5000, -1);
    int how = ONE_OF(0, 0, 0, RENAME_NOREPLACE, RENAME_EXCHANGE), mode = ONE_OF(0700, 0750);
    const struct timespec *times = draw_times();
    struct stat before;
    sprintf(link, "/proc/self/fd/%d", *file);
    switch (*file < 0 && below(8) ? 0 : below(20)) {
    case 0 ... 2: do_open(file, path); break;
    case 3: CALL(mkdirat(folder, path, 0700)); break;
    case 4 ... 5: CALL(unlinkat(folder, path, 0)); break;
    case 6: CALL(unlinkat(folder, path, AT_REMOVEDIR)); break;
    case 7 ... 8: CALL(renameat2(folder, path, folder, other, how)); break;
    case 9: CALL(linkat(folder, path, folder, other, 0)); break;
    case 10: CALL(linkat(folder, link, folder, other, AT_SYMLINK_FOLLOW)); break;
    case 11: CALL(symlinkat(target, folder, path)); break;
    case 12: CALL(utimensat(folder, path, times, follow)); break;
    case 13: CALL(fchmodat(folder, path, mode, 0)); break;
    // Varies: whether `truncate` sets the times if the length stays the same.
    case 14: if (stat(first, &before) || before.st_size != length) CALL(truncate(first, length)); break;
    case 15: do_list(), describe(folder, ".", 0); break;
    default: describe(folder, path, follow);
    }
}

// Writes the part of `bytes` from `done` to `count` in one of several ways.
static long put(int way, int file, off_t done, size_t count, off_t offset) {
    struct iovec rest = {bytes + done, count - done};
    off_t at = offset < 0 ? offset : offset + done;
    switch (way) {
    case 0: return write(file, rest.iov_base, rest.iov_len);
    case 1: return writev(file, &rest, 1);
    case 2: return pwrite(file, rest.iov_base, rest.iov_len, at);
    case 3: return pwritev2(file, &rest, 1, at, RWF_APPEND);
    case 4: return sendfile(file, source, &done, rest.iov_len);
    default: return copy_file_range(source, &done, file, 0, rest.iov_len, 0);
    }
}

static void do_write(int file, long count, off_t offset) {
    long way = below(6), done = 0, result;
    do result = RETRY(put(way, file, done, count, offset));
    while (result > 0 && (done += result) < count);
    SAY(" way %ld", way), tell("write", result < 0 ? result : done);
}

static void do_read(int file, long count, off_t offset) {
    char buffer[MAX_COUNT];
    long result = below(2) ? CALL(read(file, buffer, count)) : CALL(pread(file, buffer, count, offset));
    unsigned hash = 0;
    for (long at = 0; at < result; at++) hash = hash * 31 + buffer[at];
    SAY(" hash %x", hash);
}

static void descriptor_step(int file) {
    int count = ONE_OF(0, 1, 100, 4096, MAX_COUNT), offset = ONE_OF(0, 0, 7, 4096, 20000, -1);
    int how = ONE_OF(0, FALLOC_FL_KEEP_SIZE, FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE);
    int whence = ONE_OF(SEEK_SET, SEEK_CUR, SEEK_END), lock = ONE_OF(LOCK_SH, LOCK_EX, LOCK_UN);
    const struct timespec *times = draw_times();
    SAY(" count %d offset %d", count, offset);
    switch (below(20)) {
    case 0 ... 4: do_write(file, count, offset); break;
    case 5 ... 6: do_read(file, count, offset); break;
    // Varies: the positions in a folder.
    case 7: if (faccessat(file, ".", F_OK, 0)) CALL(lseek(file, offset, whence)); break;
    case 8: CALL(ftruncate(file, offset)); break;
    // Varies: which times `fallocate` sets.
    case 9: if (!CALL(fallocate(file, how, offset, count))) CALL(futimens(file, 0)); break;
    case 10: below(2) ? CALL(fsync(file)) : CALL(fdatasync(file)); break;
    // A valid `syncfs` would wait for all other programs' data.
    case 11: fcntl(file, F_GETFL) & O_PATH ? CALL(syncfs(file)) : CALL(sync_file_range(file, offset, count, 0)); break;
    case 12: CALL(futimens(file, times)); break;
    case 13: CALL(fchmod(file, 0740)); break;
    case 14: CALL(flock(file, lock | LOCK_NB)); break;
    default: describe(file, "", 0);
    }
}

static void step(void) {
    int slot = below(SLOTS), *file = current->files + slot;
    SAY("sequence %d: round %d, file %d,", current->seed, rounds, slot);
    if (below(*file < 0 ? 10 : 2)) path_step(file);
    else descriptor_step(*file);
    SAY("\n");
}

static Sequence begin_sequence(int seed) {
    char name[16];
    sprintf(name, "%d", seed);
    MUST(!RETRY(mkdir(name, 0700)));
    int folder = open(name, O_RDONLY);
    MUST(!RETRY(mkdirat(folder, "d", 0700)));
    return (Sequence){seed * 0x9e3779b97f4a7c15u, seed, folder, {-1, -1, -1}};
}

int main(int count, char **arguments) {
    MUST(count >= 4);
    if (count > 4 && fork()) return execv(arguments[4], arguments + 4);
    static char output[1 << 16];
    setvbuf(stderr, output, _IOFBF, sizeof output);
    for (size_t at = 0; at < sizeof bytes; at++) bytes[at] = at * 7 + at / 256;
    MUST(!chdir(root = arguments[3]) && (source = open("source", O_RDWR | O_CREAT, 0600)) >= 0);
    MUST(write(source, bytes, sizeof bytes) == sizeof bytes);
    Sequence sequences[atoi(arguments[2])];
    for (size_t at = 0; at < LENGTH(sequences); at++) sequences[at] = begin_sequence(atoi(arguments[1]) + at);
    while (rounds < ROUNDS) {
        begin_round();
        for (current = sequences; current < sequences + LENGTH(sequences); current++)
            for (int done = 0; done < STEPS; done++) step();
    }
    SAY("all facts told\n");
    return 0;
}
