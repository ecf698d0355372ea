// Makes the calls on files that its arguments describe, and logs each result. The first argument is a node to execute
// afterward, or "-". Every other argument is a command with up to two paths, such as "rename a b".
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <sys/un.h>
#include <sys/vfs.h>
#include <unistd.h>

#define IS(name) (strcmp(command, name) == 0)

// The file that was last opened for appending.
static int last = -1;

static int show(const char *path) {
    char text[256] = {0};
    int file = open(path, O_RDONLY);
    if (file < 0 || read(file, text, sizeof text - 1) < 0) return -1;
    fprintf(stderr, "[%s] ", text);
    return 0;
}

static int list(const char *path) {
    struct dirent **entries;
    int count = scandir(path, &entries, NULL, alphasort);
    for (int index = 2; index < count; index++) fprintf(stderr, "%s ", entries[index]->d_name);
    return count;
}

static int use_socket(const char *path, int binds) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%.100s", path);
    int end = socket(AF_UNIX, SOCK_STREAM, 0);
    if (!binds) return connect(end, (struct sockaddr *)&address, sizeof address);
    return bind(end, (struct sockaddr *)&address, sizeof address) < 0 ? -1 : listen(end, 1);
}

// Logs whether a file is on the device of /dev/shm by stat, fstat and statx, and on a tmpfs by statfs and fstatfs.
static int compare_with_memory(const char *path) {
    struct stat memory, by_path, by_descriptor;
    struct statfs volume, open_volume;
    struct statx extended;
    int file = open(path, O_RDONLY);
    if (stat("/dev/shm", &memory) || stat(path, &by_path) || fstat(file, &by_descriptor) || statfs(path, &volume) ||
        fstatfs(file, &open_volume) || statx(AT_FDCWD, path, 0, STATX_BASIC_STATS, &extended))
        return -1;
    fprintf(stderr, "%d%d%d%d%d ", by_path.st_dev == memory.st_dev, by_descriptor.st_dev == memory.st_dev,
            makedev(extended.stx_dev_major, extended.stx_dev_minor) == memory.st_dev, volume.f_type == 0x01021994,
            open_volume.f_type == 0x01021994);
    return 0;
}

// Copies all but the first byte of a file in two calls, one with an offset and one with the position of the source.
static int copy(const char *from, const char *to) {
    int source = open(from, O_RDONLY), target = open(to, O_WRONLY | O_CREAT, 0644);
    off64_t offset = 1;
    if (copy_file_range(source, &offset, target, NULL, 2, 0) < 0) return -1;
    lseek(source, offset, SEEK_SET);
    ssize_t copied = copy_file_range(source, NULL, target, NULL, 1 << 30, 0);
    fprintf(stderr, "%zd %ld ", copied, (long)lseek(source, 0, SEEK_CUR));
    return copied < 0 ? -1 : 0;
}

static long run(const char *command, const char *first, const char *second) {
    char folder[4096];
    if (IS("append")) last = open(first, O_WRONLY | O_CREAT | O_APPEND, 0644);
    if (IS("unnamed")) last = open(first, O_WRONLY | O_TMPFILE, 0644);
    snprintf(folder, sizeof folder, "/proc/self/fd/%d", last);
    if (IS("name")) return linkat(AT_FDCWD, folder, AT_FDCWD, first, AT_SYMLINK_FOLLOW);
    if (IS("append") || IS("unnamed") || IS("continue")) return last < 0 ? -1 : write(last, "+", 1);
    if (IS("read")) return show(first);
    if (IS("need") && show(first) < 0) exit(1);
    if (IS("need")) return 0;
    if (IS("list")) return list(first);
    if (IS("rename")) return rename(first, second);
    if (IS("rename-new")) return syscall(SYS_renameat2, AT_FDCWD, first, AT_FDCWD, second, RENAME_NOREPLACE);
    if (IS("exchange")) return syscall(SYS_renameat2, AT_FDCWD, first, AT_FDCWD, second, RENAME_EXCHANGE);
    if (IS("copy")) return copy(first, second);
    if (IS("link")) return link(first, second);
    if (IS("symlink")) return symlink(first, second);
    if (IS("remove")) return remove(first);
    if (IS("mkdir")) return mkdir(first, 0755);
    if (IS("chdir")) return chdir(first);
    if (IS("is-in")) return getcwd(folder, sizeof folder) ? fprintf(stderr, "%d ", !strcmp(folder, first)) : -1;
    if (IS("chmod")) return chmod(first, 0750);
    if (IS("fchmod")) return fchmod(open(first, O_RDONLY), 0750);
    if (IS("truncate")) return truncate(first, 1);
    if (IS("bind") || IS("connect")) return use_socket(first, IS("bind"));
    if (IS("memory")) return compare_with_memory(first);
    abort();
}

int main(int count, char **arguments) {
    for (int index = 2; index < count; index++) {
        char *command = strtok(arguments[index], " "), *first = strtok(NULL, " "), *second = strtok(NULL, " ");
        fprintf(stderr, "%d %s: ", index - 1, command);
        long result = run(command, first, second);
        fprintf(stderr, "%s\n", result < 0 ? strerror(errno) : "ok");
    }
    return strcmp(arguments[1], "-") == 0 ? 0 : execl(arguments[1], arguments[1], NULL);
}
