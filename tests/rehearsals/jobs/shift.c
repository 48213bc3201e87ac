/* Through LD_PRELOAD, adds the seconds (64 bits) in the file CLOCK_FILE to the wall clock. Other clocks stay real. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static typeof(clock_gettime) *real_clock_gettime;
static typeof(sem_timedwait) *real_sem_timedwait;
static const volatile int64_t *shift;
static thread_local int64_t last_shift;

[[gnu::constructor]] static void start(void)
{
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_sem_timedwait = dlsym(RTLD_NEXT, "sem_timedwait");
    int file = open(getenv("CLOCK_FILE"), O_RDONLY);
    shift = mmap(nullptr, sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
    if (shift == MAP_FAILED)
        abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    if (!shift)
        start();
    int result = real_clock_gettime(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)
        now->tv_sec += last_shift = *shift;
    return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict)
{
    struct timespec precise;
    int result = clock_gettime(CLOCK_REALTIME, &precise);
    TIMESPEC_TO_TIMEVAL(now, &precise);
    return result;
}

time_t time(time_t *now)
{
    struct timespec precise;
    clock_gettime(CLOCK_REALTIME, &precise);
    return now ? *now = precise.tv_sec : precise.tv_sec;
}

/* Python derives this deadline from the wall clock, and the kernel compares it with the real one. */
int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict deadline)
{
    return real_sem_timedwait(semaphore, &(struct timespec){deadline->tv_sec - last_shift, deadline->tv_nsec});
}
