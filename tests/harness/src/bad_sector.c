/* Preloaded into a node: 4 KiB of the file BAD_FILE are unreadable. Their offset is the size of the file BAD_OFFSET.
   BAD_FILE is a hard link, so the sector stays with the inode, as on a disk. Each failed read creates the directory
   BAD_EVIDENCE. */

#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SECTOR_BYTES = 4096 };

/* Returns the number of bytes that a read gets, or -1. A negative offset is the file's position. */
static ssize_t readable_bytes(int file, off_t offset, size_t count)
{
    const char *path = getenv("BAD_FILE");
    const char *sector = getenv("BAD_OFFSET");
    const char *evidence = getenv("BAD_EVIDENCE");
    struct stat actual;
    struct stat bad;
    struct stat start;
    if (!path || !sector || !evidence || fstat(file, &actual) != 0 || stat(path, &bad) != 0 ||
        actual.st_ino != bad.st_ino || actual.st_dev != bad.st_dev || stat(sector, &start) != 0) {
        return (ssize_t)count;
    }
    off_t distance = start.st_size - (offset < 0 ? lseek(file, 0, SEEK_CUR) : offset);
    if (distance > -SECTOR_BYTES && distance <= 0) {
        mkdir(evidence, S_IRWXU);
        errno = EIO;
        return -1;
    }
    return distance > 0 && (size_t)distance < count ? distance : (ssize_t)count;
}

ssize_t read(int fd, void *buf, size_t nbytes)
{
    ssize_t count = readable_bytes(fd, -1, nbytes);
    return count < 0 ? -1 : syscall(SYS_read, fd, buf, count);
}

ssize_t pread64(int fd, void *buf, size_t nbytes, off64_t offset)
{
    ssize_t count = readable_bytes(fd, offset, nbytes);
    return count < 0 ? -1 : syscall(SYS_pread64, fd, buf, count, offset);
}
