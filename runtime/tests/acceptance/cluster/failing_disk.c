/* Preloaded into a process to inject disk errors. While the file $FAILING_DISK_FILE exists, creating, writing and
 * syncing files under $FAILING_DISK_DIR fail with the errno that it contains. Reads still work. With a `+` before the
 * number, only file creation fails, as after a change of directory permissions. With a `-`, nothing fails, but each sync
 * takes that many milliseconds, or until the file is removed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

/* Returns the errno to inject for a change to `path`, a negative delay, or 0. */
static int injected_error(const char *path, int is_create) {
    const char *folder = getenv("FAILING_DISK_DIR"), *error_file = getenv("FAILING_DISK_FILE");
    char text[16] = "";
    if (!folder || !error_file || strncmp(path, folder, strlen(folder)) != 0) return 0;
    FILE *file = fopen(error_file, "r");
    if (!file) return 0;
    char *line = fgets(text, sizeof text, file);
    fclose(file);
    if (!line || (text[0] == '+' && !is_create)) return 0;
    return atoi(text);
}

static int injected_for(int fd) {
    char link[64], path[4096];
    int saved_errno = errno;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    path[length < 0 ? 0 : length] = 0;
    int error = length < 0 ? 0 : injected_error(path, 0);
    errno = error > 0 ? error : saved_errno;
    return error;
}

static int fails(int fd) { return injected_for(fd) > 0; }

static int sync_fails(int fd) {
    for (int waited = 0; waited < -injected_for(fd); waited += 10) usleep(10000);
    return fails(fd);
}

int fsync(int fd) { REAL(fsync); return sync_fails(fd) ? -1 : real(fd); }
int fdatasync(int fd) { REAL(fdatasync); return sync_fails(fd) ? -1 : real(fd); }
ssize_t write(int fd, const void *from, size_t bytes) { REAL(write); return fails(fd) ? -1 : real(fd, from, bytes); }
ssize_t writev(int fd, const struct iovec *from, int count) { REAL(writev); return fails(fd) ? -1 : real(fd, from, count); }

int open64(const char *path, int flags, ...) {
    REAL(open64);
    va_list rest;
    va_start(rest, flags);
    mode_t mode = flags & O_CREAT ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    char folder[2048], absolute[4096];
    int is_relative = path[0] != '/' && getcwd(folder, sizeof folder);
    if (is_relative) snprintf(absolute, sizeof absolute, "%s/%s", folder, strncmp(path, "./", 2) ? path : path + 2);
    int error = flags & O_CREAT ? injected_error(is_relative ? absolute : path, 1) : 0;
    if (error > 0) { errno = error; return -1; }
    return real(path, flags, mode);
}
