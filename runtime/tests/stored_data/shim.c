/* Preloaded into nodes that run on fixtures. Each part is turned on by an environment variable.
 *
 * SHIM_PORTS="7400:40123 ..."  Binds and connects to the second port in place of the first, and refuses all other
 *                              ports. Fixtures have their ports in configuration files and in the stored data.
 * SHIM_CLOCK_OFFSET=seconds    Is added to the wall clock.
 * SHIM_FAULT="kill 17"         Numbers the calls that change files below SHIM_FAULT_DIR, from 1, and kills the process
 *                              at that one. A write is cut in half first.
 * SHIM_FAULT="full 17"         From that call on, all but deletions fail with ENOSPC, until the file SHIM_FAULT_FILE
 *                              is deleted.
 * SHIM_FAULT_FILE=path         Is created when the fault begins.
 * SHIM_TRACE=path              Receives a line for each write, sync and rename: the call and its absolute paths.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(name) *)dlsym(RTLD_NEXT, #name))

/* Ports */

static int with_mapped_port(__typeof__(connect) *call, int fd, const struct sockaddr *address, socklen_t length) {
    const char *ports = getenv("SHIM_PORTS");
    if (!ports || address->sa_family != AF_INET) return call(fd, address, length);
    struct sockaddr_in mapped = *(const struct sockaddr_in *)address;
    for (int from, to, used; sscanf(ports, "%d:%d%n", &from, &to, &used) == 2; ports += used) {
        if (from != ntohs(mapped.sin_port)) continue;
        mapped.sin_port = htons(to);
        return call(fd, (const struct sockaddr *)&mapped, sizeof mapped);
    }
    errno = EADDRNOTAVAIL;
    return -1;
}

int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    return with_mapped_port(REAL(bind), fd, address.__sockaddr__, length);
}

int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t length) {
    return with_mapped_port(REAL(connect), fd, address.__sockaddr__, length);
}

/* The clock */

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = REAL(clock_gettime)(clock, now);
    const char *offset = clock == CLOCK_REALTIME ? getenv("SHIM_CLOCK_OFFSET") : NULL;
    if (result == 0 && offset) now->tv_sec += atol(offset);
    return result;
}

/* The trace */

static void trace(const char *call, const char *path, const char *other) {
    const char *file = getenv("SHIM_TRACE");
    if (!file) return;
    char line[8300];
    int fd = open(file, O_WRONLY | O_APPEND | O_CREAT, 0600);
    REAL(write)(fd, line, snprintf(line, sizeof line, "%s\t%.4096s\t%.4096s\n", call, path, other));
    close(fd);
}

static void trace_file(const char *call, int fd) {
    if (!getenv("SHIM_TRACE")) return;
    char link[64], path[4097] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, 4096) > 0) trace(call, path, "");
}

/* Faults */

enum fault { NONE, KILL, FULL };

/* Counts a change of `path`, which is relative to the open file `fd` unless it is absolute. */
static enum fault count(int fd, const char *path) {
    static atomic_long calls;
    const char *fault = getenv("SHIM_FAULT"), *folder = getenv("SHIM_FAULT_DIR"), *file = getenv("SHIM_FAULT_FILE");
    if (!fault) return NONE;
    char link[64], whole[8192] = "";
    if (path[0] != '/') {
        snprintf(link, sizeof link, fd == AT_FDCWD ? "/proc/self/cwd" : "/proc/self/fd/%d", fd);
        if (readlink(link, whole, 4096) < 0) return NONE;
        strcat(whole, "/");
    }
    strncat(whole, path, 4000);
    if (strncmp(whole, folder, strlen(folder)) != 0) return NONE;
    long call = ++calls, first = atol(fault + 5);
    if (call == first) close(creat(file, 0600));
    if (fault[0] == 'k') return call == first ? KILL : NONE;
    return call >= first && access(file, F_OK) == 0 ? FULL : NONE;
}

/* Whether the call has to fail. */
static int fails(enum fault fault) {
    if (fault == KILL) raise(SIGKILL);
    if (fault == FULL) errno = ENOSPC;
    return fault == FULL;
}

static void count_deletion(int fd, const char *path) {
    if (count(fd, path) == KILL) raise(SIGKILL);
}

ssize_t write(int fd, const void *from, size_t bytes) {
    trace_file("write", fd);
    enum fault fault = count(fd, "");
    if (fault == KILL) REAL(write)(fd, from, bytes / 2);
    return fails(fault) ? -1 : REAL(write)(fd, from, bytes);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = flags & O_CREAT ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    /* Opening a file that exists takes no space. */
    if (flags & O_CREAT && access(path, F_OK) != 0 && fails(count(AT_FDCWD, path))) return -1;
    return REAL(open64)(path, flags, mode);
}

int rename(const char *from, const char *to) {
    trace("rename", from, to);
    return fails(count(AT_FDCWD, to)) ? -1 : REAL(rename)(from, to);
}

ssize_t writev(int fd, const struct iovec *from, int n) { return fails(count(fd, "")) ? -1 : REAL(writev)(fd, from, n); }
int mkdir(const char *path, mode_t mode) { return fails(count(AT_FDCWD, path)) ? -1 : REAL(mkdir)(path, mode); }
int unlink(const char *path) { count_deletion(AT_FDCWD, path); return REAL(unlink)(path); }
int unlinkat(int fd, const char *path, int flags) { count_deletion(fd, path); return REAL(unlinkat)(fd, path, flags); }

/* Only processes are killed here, never the machine, so a real sync would just cost time. */
int fsync(int fd) { trace_file("sync", fd); return fails(count(fd, "")) ? -1 : 0; }
int fdatasync(int fd) { trace_file("sync", fd); return fails(count(fd, "")) ? -1 : 0; }
