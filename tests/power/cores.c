// A preloaded library that shows its process CORES cores.
#define _GNU_SOURCE
#include <sched.h>

int sched_getaffinity(pid_t process, size_t size, cpu_set_t *set) {
    (void)process;
    CPU_ZERO_S(size, set);
    for (int core = 0; core < CORES; core++) {
        CPU_SET_S(core, size, set);
    }
    return 0;
}
