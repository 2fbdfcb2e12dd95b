// Preloaded into a node and its jobs to imitate a faulty machine. Each file in the folder $FAULTS switches a fault on.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Returns the number in the fault's file, or 0 without one.
static long fault(const char *name) {
    char path[4096], text[32] = {0};
    int before = errno;
    snprintf(path, sizeof path, "%s/%s", getenv("FAULTS"), name);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file >= 0) {
        if (read(file, text, sizeof text - 1) < 0) text[0] = 0;
        close(file);
    }
    errno = before;
    return atol(text);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += fault("clock-seconds");
    return result;
}

static int slowly(long call, int file) {
    usleep(1000 * fault("sync-ms"));
    return syscall(call, file);
}

int fsync(int file) { return slowly(SYS_fsync, file); }
int fdatasync(int file) { return slowly(SYS_fdatasync, file); }

// Acts on the line in which a job reports its result.
ssize_t write(int file, const void *bytes, size_t length) {
    if (memmem(bytes, length, "\"say\":\"done\"", 12)) {
        if (fault("crash")) raise(SIGKILL);
        while (fault("hang")) sleep(1);
        char *count = memmem(bytes, length, "\"differed\":0", 12);
        if (count && fault("miscompute")) count[11] = '1';
    }
    return syscall(SYS_write, file, bytes, length);
}
