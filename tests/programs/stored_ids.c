// Gives ids from a counter in its folder, which it names on stderr. Its argument says how the file is synced: by
// "fdatasync", by "O_SYNC", or not at all.
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

int main(int count, char **arguments) {
    char line[4096], src[64], *folder = getenv("GLOOMERS_NODE_DIR");
    if (count < 2 || chdir(folder)) return 1;
    fprintf(stderr, "%s\n", folder);
    int file = open("counter", O_RDWR | O_CREAT | (strcmp(arguments[1], "O_SYNC") ? 0 : O_SYNC), 0600);
    if (fsync(open(".", O_RDONLY))) return 1;
    long id = 0;
    if (read(file, &id, sizeof id) < 0) return 1;
    char *unrelated = mmap(0, 4096, PROT_READ, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    while (fgets(line, sizeof line, stdin)) {
        id++;
        if (pwrite(file, &id, sizeof id, 0) < 0 || (!strcmp(arguments[1], "fdatasync") && fdatasync(file))) return 1;
        msync(unrelated, 4096, MS_SYNC);
        sscanf(strstr(line, "\"src\":\"") + 7, "%63[^\"]", src);
        printf("{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"type\":\"%s_ok\",\"id\":%ld,\"in_reply_to\":%ld}}\n", src,
               strstr(line, "\"generate\"") ? "generate" : "init", id, atol(strstr(line, "\"msg_id\":") + 9));
        fflush(stdout);
    }
    return 0;
}
