// Counts the clock_gettime calls of one process. Preloaded; the count is a native 64-bit integer in the file $CLOCK_READINGS_FILE,
// which must exist with that size. Calls that bypass libc are not counted.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static uint64_t *readings;

__attribute__((constructor)) static void map_count(void) {
    const char *path = getenv("CLOCK_READINGS_FILE");
    int file = path ? open(path, O_RDWR) : -1;
    void *mapped = mmap(NULL, sizeof *readings, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    readings = mapped;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static __typeof__(clock_gettime) *real;
    if (!real) real = (__typeof__(clock_gettime) *)dlsym(RTLD_NEXT, "clock_gettime");
    if (readings) __atomic_fetch_add(readings, 1, __ATOMIC_RELAXED);
    return real(clock, time);
}
