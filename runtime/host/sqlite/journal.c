// Keeps the rollback journal of a large transaction small. Dropping a table journals each of its pages, but the
// host still has those until the transaction ends. The journal then stores only their numbers.

#include <stdlib.h>

#include "host.h"
#include "sqlite3.h"

// The start of the journal that is stored in full, so that small transactions roll back from memory.
enum { INLINE_BYTES = 256 << 10 };

// A page that is left out of the journal.
typedef struct {
  int64_t offset;
  uint32_t number;
} Hole;

// SQLite's in-memory journal, which stores everything else.
static const sqlite3_io_methods *inner;
static sqlite3_io_methods methods;
// In ascending order of their offsets.
static Hole *holes;
static uint32_t hole_count, hole_capacity;
// The last word that was written. A page follows its number.
static uint32_t last_word;

static uint32_t holes_before(int64_t offset) {
  uint32_t low = 0, high = hole_count;
  while (low < high) {
    uint32_t middle = low + (high - low) / 2;
    if (holes[middle].offset < offset) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

static int64_t inner_offset(int64_t offset) { return offset - (int64_t)holes_before(offset) * PAGE_BYTES; }

static int journal_read(sqlite3_file *file, void *buffer, int bytes, sqlite3_int64 offset) {
  uint32_t index = holes_before(offset);
  if (index == hole_count || holes[index].offset != offset) {
    return inner->xRead(file, buffer, bytes, inner_offset(offset));
  }
  if (bytes != PAGE_BYTES || vfs_is_detached()) return SQLITE_IOERR_READ;
  host_read_stored_page(holes[index].number, buffer);
  return SQLITE_OK;
}

static int journal_write(sqlite3_file *file, const void *buffer, int bytes, sqlite3_int64 offset) {
  // As in the inner journal, a write to any place but the header truncates the file.
  if (offset > 0) hole_count = holes_before(offset);
  const unsigned char *word = buffer;
  if (bytes == 4) last_word = (uint32_t)word[0] << 24 | word[1] << 16 | word[2] << 8 | word[3];
  if (bytes != PAGE_BYTES || offset < INLINE_BYTES || !host_is_page_stored(last_word)) {
    return inner->xWrite(file, buffer, bytes, inner_offset(offset));
  }
  if (hole_count == hole_capacity) {
    uint32_t capacity = hole_capacity ? 2 * hole_capacity : 256;
    Hole *grown = realloc(holes, capacity * sizeof *holes);
    if (!grown) return SQLITE_IOERR_NOMEM;
    holes = grown;
    hole_capacity = capacity;
  }
  holes[hole_count++] = (Hole){offset, last_word};
  return SQLITE_OK;
}

static int journal_truncate(sqlite3_file *file, sqlite3_int64 bytes) {
  hole_count = holes_before(bytes);
  return inner->xTruncate(file, inner_offset(bytes));
}

static int journal_size(sqlite3_file *file, sqlite3_int64 *bytes) {
  int code = inner->xFileSize(file, bytes);
  *bytes += (int64_t)hole_count * PAGE_BYTES;
  return code;
}

// Wraps the journal that SQLite has just opened for the object's database. `cargo xtask sqlite` adds the call.
void journal_wrap(sqlite3_file *file) {
  inner = file->pMethods;
  methods = *inner;
  methods.xRead = journal_read;
  methods.xWrite = journal_write;
  methods.xTruncate = journal_truncate;
  methods.xFileSize = journal_size;
  file->pMethods = &methods;
  hole_count = 0;
}
