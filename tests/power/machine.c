/* A machine with wrong clocks, or with a disk that is slow, or hangs for some files only. The library is preloaded into a store.
 *
 *   $DATA_DIR.ahead  has the seconds by which the wall clock of a store that starts is ahead;
 *   $DATA_DIR.missed has two 64-bit numbers: the nanoseconds that the wall clock and the time since boot have missed in pauses;
 *   $DATA_DIR.hangs  has a pattern of paths or of the names of threads. Their fsync waits until this file is emptied;
 *   $DATA_DIR.slow   has the milliseconds that each fsync takes longer.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000L

static long seconds_ahead;
static const volatile long *missed;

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
    snprintf(text, PATH_MAX, "%s.missed", getenv("DATA_DIR"));
    int fd = open(text, O_RDONLY);
    if (fd < 0) return;
    missed = mmap(NULL, 2 * sizeof *missed, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static const long nothing;
    int is_wall = clock == CLOCK_REALTIME;
    const volatile long *lag = missed && (is_wall || clock == CLOCK_BOOTTIME) ? &missed[!is_wall] : &nothing;
    long before;
    /* A pause may begin between the two readings. */
    do {
        before = *lag;
        if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    } while (before != *lag);
    long nanos = time->tv_sec * SECOND + time->tv_nsec - before;
    time->tv_sec = nanos / SECOND + (is_wall ? seconds_ahead : 0);
    time->tv_nsec = nanos % SECOND;
    return 0;
}

/* The store reads the time since boot from the vDSO, past libc. So it gets a copy of the vDSO whose symbol leads here. */
unsigned long getauxval(unsigned long type) {
    unsigned long (*original)(unsigned long) = dlsym(RTLD_NEXT, "getauxval");
    if (type != AT_SYSINFO_EHDR || !missed) return original(type);
    const Elf64_Ehdr *head = (void *)original(type);
    size_t size = head->e_shoff + head->e_shnum * sizeof(Elf64_Shdr);
    /* Symbols are offsets within the loaded segment, so the copy lies below all code, and its segment reaches over it. */
    char *copy = mmap((void *)(1L << 30), size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memcpy(copy, head, size);
    Elf64_Phdr *segments = (void *)(copy + head->e_phoff);
    for (Elf64_Phdr *it = segments; it < segments + head->e_phnum; it++)
        if (it->p_type == PT_LOAD) it->p_memsz = LONG_MAX / 2;
    Elf64_Shdr *sections = (void *)(copy + head->e_shoff), *table = sections;
    while (table->sh_type != SHT_DYNSYM) table++;
    Elf64_Sym *symbols = (void *)(copy + table->sh_offset);
    for (Elf64_Sym *it = symbols; it < symbols + table->sh_size / sizeof *it; it++) {
        int is_clock = strstr(copy + sections[table->sh_link].sh_offset + it->st_name, "clock_gettime") != NULL;
        it->st_value = (is_clock ? (char *)clock_gettime : (char *)head + it->st_value) - copy;
    }
    return (unsigned long)copy;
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
