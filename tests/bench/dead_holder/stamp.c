/* The leader's work in run.py: prints CLOCK_MONOTONIC in nanoseconds, then runs until its output is closed.
 * With an argument, it first waits for input. Written in C, because an interpreter's startup would dominate the result. */

#include <poll.h>
#include <stdio.h>
#include <time.h>

int main(int argc, char **) {
    if (argc > 1 && getchar() == EOF) {
        return 1;
    }
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    printf("%lld\n", now.tv_sec * 1000000000LL + now.tv_nsec);
    fflush(stdout);
    /* POLLERR is reported without being requested. */
    struct pollfd output = {.fd = 1};
    poll(&output, 1, -1);
    return 0;
}
