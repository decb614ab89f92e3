/* Preloaded into a node. Counts the system calls that change files whose path starts with CRASH_PATH_PREFIX.
   From call number CRASH_POINT on, the process is killed or, if CRASH_DISK_FULL is set, its writes to those
   files fail with ENOSPC. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Only this many consecutive writes count, so that a large file does not outnumber all other points. */
#define CONSECUTIVE_WRITES_MAX 3

#define REAL(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

static atomic_long points;
static atomic_long consecutive_writes;

/* Counts a call, and returns whether the disk is full. A relative or missing path is resolved by `file`. */
static int count(int file, const char *path, int is_write)
{
    const char *prefix = getenv("CRASH_PATH_PREFIX"), *point = getenv("CRASH_POINT");
    char link[32], resolved[PATH_MAX] = "";
    if (path == NULL || path[0] != '/') {
        int saved_errno = errno;
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        path = readlink(link, resolved, sizeof resolved - 1) > 0 ? resolved : "";
        errno = saved_errno;
    }
    if (prefix == NULL || point == NULL || strncmp(path, prefix, strlen(prefix)) != 0) {
        return 0;
    }
    if (!is_write) {
        consecutive_writes = 0;
    }
    if (!is_write || ++consecutive_writes <= CONSECUTIVE_WRITES_MAX) {
        points++;
    }
    if (points < atol(point)) {
        return 0;
    }
    if (getenv("CRASH_DISK_FULL") == NULL) {
        raise(SIGKILL);
    }
    return 1;
}

static int no_space(void)
{
    errno = ENOSPC;
    return -1;
}

ssize_t write(int file, const void *data, size_t bytes)
{
    return count(file, NULL, 1) ? no_space() : REAL(write)(file, data, bytes);
}

ssize_t pwrite64(int file, const void *data, size_t bytes, off64_t offset)
{
    return count(file, NULL, 1) ? no_space() : REAL(pwrite64)(file, data, bytes, offset);
}

int mkdir(const char *path, mode_t mode)
{
    int is_full = count(AT_FDCWD, path, 0);
    return is_full && access(path, F_OK) != 0 ? no_space() : REAL(mkdir)(path, mode);
}

int fsync(int file)
{
    count(file, NULL, 0);
    return REAL(fsync)(file);
}

int fdatasync(int file)
{
    count(file, NULL, 0);
    return REAL(fdatasync)(file);
}

int rename(const char *from, const char *to)
{
    count(AT_FDCWD, from, 0);
    return REAL(rename)(from, to);
}

int unlink(const char *path)
{
    count(AT_FDCWD, path, 0);
    return REAL(unlink)(path);
}

int unlinkat(int directory, const char *path, int flags)
{
    count(directory, path, 0);
    return REAL(unlinkat)(directory, path, flags);
}
