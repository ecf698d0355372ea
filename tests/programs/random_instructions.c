// Prints numbers of RDRAND and RDSEED, drawn by two threads and a child, and executes its argument. With MORE defined,
// it has more of these instructions than a processor can watch.
#include <pthread.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

static __attribute__((noinline)) void *draw(void *unused) {
    unsigned long long wide, narrow = -1, half = -1;
    register unsigned long long high __asm__("r13");
    unsigned char succeeded;
    // After another one, after the cycle counter, and after bytes that look like the beginning of a call.
    __asm__ volatile("nop; rdrand %0; rdrand %w1; setc %2" : "=r"(high), "+c"(half), "=q"(succeeded)::"cc");
    __asm__ volatile("rdtsc; rdseed %0" : "=d"(wide)::"rax", "cc");
    __asm__ volatile("mov %%ebp, %%eax; rdrand %k0; nop" : "+c"(narrow)::"rax", "cc");
#ifdef MORE
    __asm__ volatile("nop; rdrand %0" : "=r"(wide)::"cc");
#endif
    int has_form = succeeded && narrow >> 32 == 0 && half >> 16 == -1ULL >> 16;
    fprintf(stderr, "%s %llx %llx %llx %llx\n", has_form ? "drew" : "wrong", high, narrow, wide, half);
    return unused;
}

int main(int count, char **arguments) {
    pthread_t thread;
    draw(NULL);
    pthread_create(&thread, NULL, draw, NULL);
    pthread_join(thread, NULL);
    if (fork() == 0) _exit(draw(NULL) != NULL);
    wait(NULL);
    return count < 2 || execv(arguments[1], arguments + 1);
}
