// Preloaded into the nodes of a run: a wrong wall clock and an fsync that is slow or fails, switched through a file.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// In the order of `Switch` in switches.rs.
static volatile struct {
    int64_t loaded, clock_offset, fsync_fails, kill_at_fsync, fsync_delay_ms;
} *switches;

__attribute__((constructor)) static void load(void) {
    int file = open(getenv("CHAOS_SWITCHES"), O_RDWR);
    switches = mmap(NULL, sizeof *switches, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (switches == MAP_FAILED) abort();
    // CRIU cannot save files that were inherited from outside the namespaces.
    for (file = 3; file < 1024; file++) close(file);
    switches->loaded = 1;
}

// A node starts its keyholder with an empty environment, but a holder of shares must meet its machine's clock and disk.
int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions, const posix_spawnattr_t *attributes,
                 char *const arguments[], char *const environment[]) {
    __typeof__(posix_spawnp) *real = dlsym(RTLD_NEXT, "posix_spawnp");
    return real(pid, file, actions, attributes, arguments, getenv("CHAOS_CHILDREN") ? environ : environment);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (switches && clock == CLOCK_REALTIME) time->tv_sec += switches->clock_offset;
    return result;
}

static int64_t now_ms(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static int flush(long call, int file) {
    // In steps, so that a stalled write ends when the disk is repaired.
    for (int64_t began = now_ms(); now_ms() - began < switches->fsync_delay_ms;) usleep(5000);
    if (switches->kill_at_fsync && --switches->kill_at_fsync == 0) raise(SIGKILL);
    if (!switches->fsync_fails) return syscall(call, file);
    errno = EIO;
    return -1;
}

int fsync(int file) { return flush(SYS_fsync, file); }
int fdatasync(int file) { return flush(SYS_fdatasync, file); }
