// An echo node that changes files in its folder, and after a restart logs what became of each change. With the argument
// "probe" or "retry", it runs the function of that name instead.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define MUST(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))

// Creates a file whose synced contents are "old".
static int create(const char *name) {
    int file = open(name, O_RDWR | O_CREAT, 0600);
    MUST(write(file, "old", 3) == 3 && !fsync(file));
    return file;
}

static void overwrite(int file) { MUST(pwrite(file, "new", 3, 0) == 3); }

static char *map(int file) { return memcpy(mmap(0, 3, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0), "new", 3); }

static void change(void) {
    int grown = create("grown"), dsync = create("dsync"), truncated = create("truncated"), mapped = create("mapped");
    int msynced = create("msynced"), patched = create("patched");
    create("renamed"), create("removed"), overwrite(create("next"));
    sync();
    create("named"), MUST(!fsync(open(".", O_RDONLY)));

    overwrite(grown), MUST(!posix_fallocate(grown, 0, 4096));
    overwrite(dsync), MUST(pwrite(open("dsync", O_WRONLY | O_DSYNC), "x", 1, 1 << 20) == 1);
    MUST(pwrite(patched, "bad", 3, 0) == 3), overwrite(open("patched", O_WRONLY | O_DSYNC));
    overwrite(truncated), MUST(!ftruncate(truncated, 0) && !ftruncate(truncated, 3) && !fsync(truncated));
    map(mapped), MUST(!msync(map(msynced), 3, MS_SYNC));
    MUST(!rename("next", "renamed") && !unlink("removed"));
    create("unnamed");
}

static void report(void) {
    const char *names[] = {"grown", "dsync", "patched", "truncated", "mapped", "msynced", "renamed", "removed", "named", "unnamed", 0};
    for (const char **name = names; *name; name++) {
        char text[4] = "";
        int file = open(*name, O_RDONLY);
        fprintf(stderr, "%s %s\n", *name, read(file, text, 3) < 0 ? "missing" : *text ? text : "zeros");
    }
}

static const char *outcome(long result) { return result >= 0 ? "ok" : errno == EIO ? "EIO" : errno == ENOSPC ? "ENOSPC" : "other"; }

// Logs the outcome of a few calls on a file every 100 ms.
static void *probe(void *unused) {
    int file = open("probed", O_RDWR | O_CREAT | O_APPEND, 0600);
    for (char byte;; usleep(100000)) {
        time_t began = time(0);
        const char *written = outcome(write(file, "x", 1)), *synced = outcome(fsync(file)), *got = outcome(pread(file, &byte, 1, 0));
        fprintf(stderr, "%s %s %s%s\n", written, synced, got, time(0) - began > 1 ? " late" : "");
    }
    return unused;
}

// Repeats a sync until it succeeds, which does not mean that the data has reached the disk.
static void *retry(void *unused) {
    char text[4] = "";
    if (read(open("retried", O_RDONLY), text, 3) == 3) return fprintf(stderr, "%s\n", text), unused;
    int file = create("retried");
    sync(), usleep(1500000), overwrite(file);
    while (fsync(file)) usleep(100000);
    return unused;
}

int main(int count, char **arguments) {
    pthread_t thread;
    MUST(!chdir(getenv("GLOOMERS_NODE_DIR")));
    if (count > 1) {
        MUST(!pthread_create(&thread, 0, strcmp(arguments[1], "probe") ? retry : probe, 0));
    } else if (access("named", F_OK)) {
        change();
    } else {
        report();
    }
    char line[4096], src[64], echo[64];
    while (fgets(line, sizeof line, stdin)) {
        char *text = strstr(line, "\"echo\":\"");
        sscanf(strstr(line, "\"src\":\"") + 7, "%63[^\"]", src);
        sscanf(text ? text + 8 : "-", "%63[^\"]", echo);
        printf("{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"type\":\"%s_ok\",\"echo\":\"%s\",\"in_reply_to\":%ld}}\n", src,
               text ? "echo" : "init", echo, atol(strstr(line, "\"msg_id\":") + 9));
        fflush(stdout);
    }
    return 0;
}
