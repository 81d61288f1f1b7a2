// Stands before the C library's clocks, and adds the offsets of the file that JUMPING_CLOCK names.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// Nanoseconds, each before its complement: the two do not fit while they are written. The offset of the wall clock
// and of the clock that counts suspends; the time of the monotonic clock since which the wall clock runs fast. Null
// until the program starts: an allocator reads the clock before that.
static const volatile int64_t *offsets;
static int (*real)(clockid_t, struct timespec *);

__attribute__((constructor)) static void open_offsets(void) {
    real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("JUMPING_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *map = mmap(nullptr, 6 * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
    if (map != MAP_FAILED) offsets = map;
    if (file >= 0) close(file);
}

static int64_t offset(int at) {
    int64_t value;
    do value = offsets[at];
    while (value != ~offsets[at + 1]);
    return value;
}

static int64_t nanoseconds(const struct timespec *time) {
    return time->tv_sec * INT64_C(1000000000) + time->tv_nsec;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!offsets) return syscall(SYS_clock_gettime, clock, time);
    int failed = real(clock, time);
    int64_t nanos = nanoseconds(time);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) {
        struct timespec now;
        real(CLOCK_MONOTONIC, &now);
        // By 0.8 %: leases allow for 1 %.
        nanos += offset(0) + (nanoseconds(&now) - offset(4)) / 125;
    } else if (clock == CLOCK_BOOTTIME) {
        nanos += offset(2);
    }
    time->tv_sec = nanos / 1000000000;
    time->tv_nsec = nanos % 1000000000;
    return failed;
}

int gettimeofday(struct timeval *time, void *) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    time->tv_sec = now.tv_sec;
    time->tv_usec = now.tv_nsec / 1000;
    return 0;
}

// Redis notes its start with this function, and subtracts the result from `gettimeofday` to get its uptime.
time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}
