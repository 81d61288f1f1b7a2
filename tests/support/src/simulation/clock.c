// Preloaded into a server of a simulation. Its wall clock is the number of microseconds in the file
// SIMULATED_CLOCK, and it reads the file SIMULATED_RANDOM instead of /dev/urandom.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>

// Other libraries may read the clock before the constructor has run.
static const int64_t unset = 0;
static const volatile int64_t *now = &unset;

__attribute__((constructor)) static void map_clock(void) {
    int file = open(getenv("SIMULATED_CLOCK"), O_RDONLY);
    now = mmap(nullptr, sizeof *now, PROT_READ, MAP_SHARED, file, 0);

    if (now == MAP_FAILED) {
        perror("cannot map SIMULATED_CLOCK");
        exit(1);
    }
}

int gettimeofday(struct timeval *result, void *) {
    int64_t micros = *now;
    *result = (struct timeval){micros / 1000000, micros % 1000000};
    return 0;
}

time_t time(time_t *result) {
    time_t seconds = *now / 1000000;
    if (result) *result = seconds;
    return seconds;
}

static FILE *open_with(const char *function, const char *path, const char *mode) {
    FILE *(*real)(const char *, const char *) = dlsym(RTLD_NEXT, function);

    // The server derives its run ID from this file, and a quorum breaks ties by those IDs.
    if (strcmp(path, "/dev/urandom") == 0) path = getenv("SIMULATED_RANDOM");
    // If this file shows a usable cycle counter, Valkey derives its wall clock from that.
    if (strcmp(path, "/proc/cpuinfo") == 0) path = "/dev/null";

    return real(path, mode);
}

FILE *fopen(const char *path, const char *mode) {
    return open_with("fopen", path, mode);
}

FILE *fopen64(const char *path, const char *mode) {
    return open_with("fopen64", path, mode);
}
