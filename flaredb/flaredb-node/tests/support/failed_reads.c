// Preloaded before libc. While the file that FAIL_READS names exists, reads of tables and log files fail. The file
// holds an error number, a colon, and a part of the affected paths. If that part starts with "+", only reads at an
// offset above 0 fail. With the error number 0, reads hang instead, until the file is gone.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int ends_with(const char *text, const char *suffix) {
    size_t length = strlen(text);
    return length >= strlen(suffix) && strcmp(text + length - strlen(suffix), suffix) == 0;
}

static int fails(int fd, off64_t offset) {
    int fault = open(getenv("FAIL_READS"), O_RDONLY | O_CLOEXEC);
    if (fault < 0) {
        return 0;
    }
    char contents[4096] = {0};
    char path[4096] = {0};
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int is_known = syscall(SYS_read, fault, contents, sizeof contents - 1) >= 0;
    is_known = is_known && readlink(link, path, sizeof path - 1) > 0;
    close(fault);
    char *pattern;
    int error = (int)strtol(contents, &pattern, 10);
    pattern++;
    int spares_start = pattern[0] == '+';
    int is_data = is_known && (ends_with(path, ".sst") || ends_with(path, ".raftlog"));
    int is_affected = is_data && strstr(path, pattern + spares_start) && (offset > 0 || !spares_start);
    if (!is_affected || error != 0) {
        errno = error;
        return is_affected;
    }
    while (access(getenv("FAIL_READS"), F_OK) == 0) {
        usleep(20000);
    }
    return 0;
}

ssize_t read(int fd, void *bytes, size_t length) {
    return fails(fd, 0) ? -1 : syscall(SYS_read, fd, bytes, length);
}

ssize_t pread64(int fd, void *bytes, size_t length, off64_t offset) {
    return fails(fd, offset) ? -1 : syscall(SYS_pread64, fd, bytes, length, offset);
}

ssize_t pread(int fd, void *bytes, size_t length, off_t offset) {
    return pread64(fd, bytes, length, offset);
}
