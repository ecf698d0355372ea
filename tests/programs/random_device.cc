// Prints two numbers of std::random_device, and executes its argument.
#include <cstdio>
#include <random>
#include <unistd.h>

int main(int, char **arguments) {
    std::random_device device;
    std::fprintf(stderr, "%u %u\n", device(), device());
    return execv(arguments[1], arguments + 1);
}
