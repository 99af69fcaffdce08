// Counts the bytes that each thread passes to memcpy and memmove. It is preloaded, and keeps its counters in the file that
// COPIES_FILE names: one for each thread id, modulo the number that fit.

#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

// The C library's memmove under a name that this file does not replace.
void *__memmove_chk(void *to, const void *from, size_t len, size_t capacity);

static uint64_t *counters;
static size_t counter_count;
static __thread __attribute__((tls_model("initial-exec"))) uint64_t *own;

__attribute__((constructor)) static void map_counters(void) {
    int file = open(getenv("COPIES_FILE"), O_RDWR);
    size_t len = (size_t)lseek(file, 0, SEEK_END);
    counter_count = len / sizeof *counters;
    counters = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counters == MAP_FAILED) abort();
    close(file);
}

void *memmove(void *to, const void *from, size_t len) {
    if (!own && counters) own = counters + (size_t)gettid() % counter_count;
    if (own) *own += len;
    return __memmove_chk(to, from, len, len);
}

void *memcpy(void *to, const void *from, size_t len) __attribute__((alias("memmove")));
