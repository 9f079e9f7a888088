// Preloaded before libc. Delays every positioned read, which is how tables and the Raft log are read.
// The file that PHOTON_SLOW_READS names holds two 64-bit numbers: the delay in microseconds, and a count of delays.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct {
    _Atomic uint64_t delay_us;
    _Atomic uint64_t count;
} *shared;

__attribute__((constructor)) static void map_file(void) {
    int fd = open(getenv("PHOTON_SLOW_READS"), O_RDWR | O_CLOEXEC);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) {
        abort();
    }
    close(fd);
}

ssize_t pread64(int fd, void *bytes, size_t length, off64_t offset) {
    uint64_t delay_us = shared ? shared->delay_us : 0;
    if (delay_us > 0) {
        shared->count++;
        usleep(delay_us);
    }
    return syscall(SYS_pread64, fd, bytes, length, offset);
}

ssize_t pread(int fd, void *bytes, size_t length, off_t offset) {
    return pread64(fd, bytes, length, offset);
}
