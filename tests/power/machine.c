/* A machine with a wrong wall clock, or with a disk that is slow, or hangs for some files only. The library is preloaded into a store.
 *
 *   $DATA_DIR.ahead  has the seconds by which the wall clock of a store that starts is ahead;
 *   $DATA_DIR.hangs  has a pattern of paths or of the names of threads. Their fsync waits until this file is emptied;
 *   $DATA_DIR.slow   has the milliseconds that each fsync takes longer.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long seconds_ahead;

/* Reads a control file into `text`. Returns 0 if it is missing or empty. */
static int read_control(const char *suffix, char text[PATH_MAX]) {
    snprintf(text, PATH_MAX, "%s.%s", getenv("DATA_DIR"), suffix);
    int fd = open(text, O_RDONLY);
    if (fd < 0) return 0;
    ssize_t length = read(fd, text, PATH_MAX - 1);
    close(fd);
    if (length <= 0) return 0;
    text[length] = 0;
    return 1;
}

__attribute__((constructor)) static void set_clock(void) {
    char text[PATH_MAX];
    if (read_control("ahead", text)) seconds_ahead = atol(text);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += seconds_ahead;
    return result;
}

/* A compaction that only moves a table syncs nothing but the manifest. If it hung there, flushes and ingestions would hang too. */
static int is_meant(const char *pattern, const char *path, const char *thread) {
    return fnmatch(pattern, path, 0) == 0 || (fnmatch(pattern, thread, 0) == 0 && fnmatch("*/MANIFEST-*", path, 0) != 0);
}

static int sync_when_allowed(long call, int fd) {
    char link[64], path[PATH_MAX] = {0}, pattern[PATH_MAX], thread[16] = {0};
    prctl(PR_GET_NAME, thread);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0)
        while (read_control("hangs", pattern) && is_meant(pattern, path, thread)) usleep(10000);
    if (read_control("slow", pattern)) usleep(atoi(pattern) * 1000);
    return syscall(call, fd);
}

int fsync(int fd) { return sync_when_allowed(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_when_allowed(SYS_fdatasync, fd); }
