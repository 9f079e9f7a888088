/* When preloaded, restarts the program $PHOTON under qemu-x86_64 with the CPU $EMULATED_CPU.
 *
 * QEMU does not emulate the programs that its guest executes, so the servers of `photon up` would otherwise run on
 * the host's CPU. This constructor runs before any code of the program. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define QEMU_ARGUMENTS 8

static int is_photon(char *program) {
    char photon[PATH_MAX];
    ssize_t length = readlink("/proc/self/exe", program, PATH_MAX - 1);
    if (length < 0 || realpath(getenv("PHOTON"), photon) == NULL) return 0;
    program[length] = '\0';
    return strcmp(program, photon) == 0;
}

__attribute__((constructor)) static void emulate(int argc, char **argv) {
    char program[PATH_MAX];
    if (!is_photon(program)) return;
    if (getenv("IS_EMULATED") != NULL) {
        /* A child starts on the host's CPU again. */
        unsetenv("IS_EMULATED");
        return;
    }
    char *qemu[QEMU_ARGUMENTS] = {
        "qemu-x86_64", "-cpu", getenv("EMULATED_CPU"), "-E", "IS_EMULATED=1", "-0", argv[0], program,
    };
    char *command[QEMU_ARGUMENTS + argc];
    memcpy(command, qemu, sizeof qemu);
    /* The arguments, with the NULL that ends them. */
    memcpy(command + QEMU_ARGUMENTS, argv + 1, argc * sizeof *argv);
    execvp(command[0], command);
    perror(command[0]);
    _exit(127);
}
