// Serves unique IDs from a thread for each request, with a counter that has a lock only if FIXED is defined. LOGGED
// adds a log line, which moves the code, and DEAD makes the node answer only init.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static long next_id;

static void *serve(void *line) {
    const char *type = strstr(line, "\"init\"") ? "init_ok" : "generate_ok";
    char client[16] = "", id[32];
    sscanf(strstr(line, "\"src\":"), "\"src\":\"%15[^\"]", client);
#ifdef LOGGED
    fprintf(stderr, "a request from %s\n", client);
#endif
#ifdef DEAD
    if (strcmp(type, "init_ok")) return NULL;
#endif
#ifdef FIXED
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
#endif
    snprintf(id, sizeof id, "%ld", next_id);
    next_id = atol(id) + 1;
#ifdef FIXED
    pthread_mutex_unlock(&lock);
#endif
    printf("{\"src\":\"n0\",\"dest\":\"%s\",\"body\":{\"type\":\"%s\",\"id\":%s,\"in_reply_to\":%ld}}\n", client, type,
           id, atol(strstr(line, "\"msg_id\":") + 9));
    fflush(stdout);
    free(line);
    return NULL;
}

int main(void) {
    char line[4096];
    for (pthread_t thread; fgets(line, sizeof line, stdin); pthread_detach(thread))
        pthread_create(&thread, NULL, serve, strdup(line));
    return 0;
}
