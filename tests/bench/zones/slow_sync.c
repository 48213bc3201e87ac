/* `slow_sync MICROSECONDS PROGRAM...` runs a program whose fsync and fdatasync calls, and those of its descendants, begin
 * that much later. Concurrent calls wait concurrently. Needs root and Linux 5.19.
 *
 * A seccomp filter reports the calls to a supervisor process. LD_PRELOAD would miss Go programs, and strace slows
 * down other calls too. Written in C, because the Rust crates forbid `unsafe`. */

#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Further calls wait in the kernel until one of these is released. */
constexpr size_t HELD_MAX = 256;
constexpr int64_t SECOND_NS = 1'000'000'000;

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

/* The ioctls fail only if the caller was interrupted or killed. Runs until its PID namespace ends. */
static void supervise(int listener, int64_t delay_ns) {
    struct {
        uint64_t id;
        int64_t due_ns;
    } held[HELD_MAX];
    for (size_t first = 0, end = 0;;) {
        int64_t wait_ns = first == end ? SECOND_NS : held[first % HELD_MAX].due_ns - now_ns();
        if (wait_ns <= 0) {
            struct seccomp_notif_resp release = {.id = held[first++ % HELD_MAX].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &release);
            continue;
        }
        struct pollfd calls = {.fd = listener, .events = end - first < HELD_MAX ? POLLIN : 0};
        ppoll(&calls, 1, &(struct timespec){wait_ns / SECOND_NS, wait_ns % SECOND_NS}, NULL);
        struct seccomp_notif call = {0};
        if (calls.revents & POLLIN && ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            held[end % HELD_MAX].id = call.id;
            held[end++ % HELD_MAX].due_ns = now_ns() + delay_ns;
        }
    }
}

int main(int argc, char **argv) {
    if (argc < 3) {
        errx(2, "usage: slow_sync MICROSECONDS PROGRAM...");
    }
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    /* Without the second flag, a signal would restart the delay. Without the third, some kernels slow down the program
     * with a Spectre mitigation. */
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
    if (listener < 0) {
        err(1, "cannot install a seccomp filter");
    }
    pid_t supervisor = fork();
    if (supervisor < 0) {
        err(1, "cannot start the supervisor");
    }
    if (supervisor == 0) {
        supervise(listener, atoll(argv[1]) * 1000);
    }
    if (sched_setscheduler(supervisor, SCHED_FIFO, &(struct sched_param){.sched_priority = 1}) != 0) {
        err(1, "cannot give the supervisor real-time priority");
    }
    execvp(argv[2], argv + 2);
    err(1, "cannot run %s", argv[2]);
}
