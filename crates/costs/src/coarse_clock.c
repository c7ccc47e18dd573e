// Under callgrind, a round trip takes milliseconds, and the machines would seem far apart.
// With this clock, most take no time. It rounds up, so no wait of the kernel ends too early.
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define STEP_NS 20000000

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_MONOTONIC) {
        time->tv_nsec += STEP_NS - 1 - time->tv_nsec % STEP_NS;
    }
    return result;
}
