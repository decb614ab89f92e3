// SQLite's file system: one database file, whose pages the host stores. Journals and temporary tables stay in
// memory.

#include <string.h>

#include "host.h"
#include "sqlite3.h"

// The Unix epoch as a Julian day, in milliseconds.
static const int64_t UNIX_EPOCH_JULIAN_MS = 210866760000000;

static bool is_detached;

void vfs_set_detached(bool value) { is_detached = value; }
bool vfs_is_detached(void) { return is_detached; }

static int file_read(sqlite3_file *file, void *buffer, int bytes, sqlite3_int64 offset) {
  uint32_t number = offset / PAGE_BYTES + 1, start = offset % PAGE_BYTES;
  if (is_detached || start + bytes > PAGE_BYTES) return SQLITE_IOERR_READ;
  if (number > host_page_count()) {
    memset(buffer, 0, bytes);
    return SQLITE_IOERR_SHORT_READ;
  }
  if (bytes == PAGE_BYTES) {
    host_read_page(number, buffer);
  } else {
    char page[PAGE_BYTES];
    host_read_page(number, page);
    memcpy(buffer, page + start, bytes);
  }
  return SQLITE_OK;
}

static int file_write(sqlite3_file *file, const void *buffer, int bytes, sqlite3_int64 offset) {
  if (is_detached || bytes != PAGE_BYTES || offset % PAGE_BYTES != 0) return SQLITE_IOERR_WRITE;
  return host_write_page(offset / PAGE_BYTES + 1, buffer) ? SQLITE_OK : SQLITE_FULL;
}

static int file_truncate(sqlite3_file *file, sqlite3_int64 bytes) {
  if (is_detached) return SQLITE_IOERR_TRUNCATE;
  return host_truncate(bytes / PAGE_BYTES) ? SQLITE_OK : SQLITE_FULL;
}

static int file_size(sqlite3_file *file, sqlite3_int64 *bytes) {
  if (is_detached) return SQLITE_IOERR_FSTAT;
  *bytes = (sqlite3_int64)host_page_count() * PAGE_BYTES;
  return SQLITE_OK;
}

static int file_check_reserved_lock(sqlite3_file *file, int *is_reserved) {
  *is_reserved = 0;
  return SQLITE_OK;
}

// The host orders calls and makes their writes durable, so locking and syncing have nothing to do.
static int file_succeed(sqlite3_file *file, int flags) { return SQLITE_OK; }
static int file_close(sqlite3_file *file) { return SQLITE_OK; }
static int file_control(sqlite3_file *file, int operation, void *argument) { return SQLITE_NOTFOUND; }
static int file_sector_size(sqlite3_file *file) { return PAGE_BYTES; }
static int file_characteristics(sqlite3_file *file) { return SQLITE_IOCAP_POWERSAFE_OVERWRITE; }

static const sqlite3_io_methods FILE_METHODS = {
    .iVersion = 1,
    .xClose = file_close,
    .xRead = file_read,
    .xWrite = file_write,
    .xTruncate = file_truncate,
    .xSync = file_succeed,
    .xFileSize = file_size,
    .xLock = file_succeed,
    .xUnlock = file_succeed,
    .xCheckReservedLock = file_check_reserved_lock,
    .xFileControl = file_control,
    .xSectorSize = file_sector_size,
    .xDeviceCharacteristics = file_characteristics,
};

static int vfs_open(sqlite3_vfs *vfs, const char *name, sqlite3_file *file, int flags, int *opened_flags) {
  file->pMethods = flags & SQLITE_OPEN_MAIN_DB ? &FILE_METHODS : NULL;
  if (opened_flags) *opened_flags = flags;
  return file->pMethods ? SQLITE_OK : SQLITE_CANTOPEN;
}

static int vfs_delete(sqlite3_vfs *vfs, const char *name, int sync) { return SQLITE_OK; }

static int vfs_access(sqlite3_vfs *vfs, const char *name, int flags, int *exists) {
  *exists = 0;
  return SQLITE_OK;
}

static int vfs_full_path(sqlite3_vfs *vfs, const char *name, int bytes, char *path) {
  sqlite3_snprintf(bytes, path, "%s", name);
  return SQLITE_OK;
}

static int vfs_randomness(sqlite3_vfs *vfs, int bytes, char *buffer) {
  host_random(buffer, bytes);
  return bytes;
}

static int vfs_sleep(sqlite3_vfs *vfs, int microseconds) { return 0; }

static int vfs_time(sqlite3_vfs *vfs, sqlite3_int64 *julian_ms) {
  *julian_ms = UNIX_EPOCH_JULIAN_MS + host_unix_time_ms();
  return SQLITE_OK;
}

int sqlite3_os_init(void) {
  static sqlite3_vfs vfs = {
      .iVersion = 2,
      .szOsFile = sizeof(sqlite3_file),
      .mxPathname = 64,
      .zName = "shardloom",
      .xOpen = vfs_open,
      .xDelete = vfs_delete,
      .xAccess = vfs_access,
      .xFullPathname = vfs_full_path,
      .xRandomness = vfs_randomness,
      .xSleep = vfs_sleep,
      .xCurrentTimeInt64 = vfs_time,
  };
  return sqlite3_vfs_register(&vfs, 1);
}

int sqlite3_os_end(void) { return SQLITE_OK; }
