/* Preloaded into a program, sets its calendar ahead by AHEAD seconds: the time of day and the times of files.
   Everything that waits goes on as before, for the clocks that count since the boot are left alone. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) now->tv_sec += AHEAD;
    return failed;
}

time_t time(time_t *place) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (place) *place = now.tv_sec;
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict place, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    *place = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

/* A Python that was built for an old C library, as conda-forge's is, waits for locks until a time of day. */
int sem_timedwait(sem_t *restrict lock, const struct timespec *restrict until) {
    struct timespec real = {until->tv_sec - AHEAD, until->tv_nsec};
    return sem_clockwait(lock, CLOCK_REALTIME, &real);
}

/* Programs call these by either name, as they were built. */
#define LOOKS(name, shape)                                                                         \
    int fstatat##name(int folder, const char *path, struct shape *told, int flags) {               \
        int (*real)(int, const char *, struct shape *, int) = dlsym(RTLD_NEXT, "fstatat" #name);   \
        int failed = real(folder, path, told, flags);                                              \
        if (!failed) {                                                                             \
            told->st_atim.tv_sec += AHEAD;                                                         \
            told->st_mtim.tv_sec += AHEAD;                                                         \
            told->st_ctim.tv_sec += AHEAD;                                                         \
        }                                                                                          \
        return failed;                                                                             \
    }                                                                                              \
    int stat##name(const char *path, struct shape *told) {                                         \
        return fstatat##name(AT_FDCWD, path, told, 0);                                             \
    }                                                                                              \
    int lstat##name(const char *path, struct shape *told) {                                        \
        return fstatat##name(AT_FDCWD, path, told, AT_SYMLINK_NOFOLLOW);                           \
    }                                                                                              \
    int fstat##name(int file, struct shape *told) {                                                \
        return fstatat##name(file, "", told, AT_EMPTY_PATH);                                       \
    }
LOOKS(, stat)
LOOKS(64, stat64)

/* Their names in an old C library. */
int __xstat64(int version, const char *path, struct stat64 *told) { return stat64(path, told); }
int __lxstat64(int version, const char *path, struct stat64 *told) { return lstat64(path, told); }
int __fxstat64(int version, int file, struct stat64 *told) { return fstat64(file, told); }
int __fxstatat64(int version, int folder, const char *path, struct stat64 *told, int flags) {
    return fstatat64(folder, path, told, flags);
}

static const struct timespec *real_times(const struct timespec given[2], struct timespec real[2]) {
    if (!given) return given;
    for (int one = 0; one < 2; one++) {
        real[one] = given[one];
        if (given[one].tv_nsec != UTIME_NOW && given[one].tv_nsec != UTIME_OMIT) real[one].tv_sec -= AHEAD;
    }
    return real;
}

int utimensat(int folder, const char *path, const struct timespec times[2], int flags) {
    struct timespec real[2];
    return syscall(SYS_utimensat, folder, path, real_times(times, real), flags);
}

int futimens(int file, const struct timespec times[2]) {
    struct timespec real[2];
    return syscall(SYS_utimensat, file, NULL, real_times(times, real), 0);
}
