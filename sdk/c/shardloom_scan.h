// Reads a range of rows page by page, in either direction. `shardloom.h` and `shardloom_http.h` include it, after they define
// sl_rows, and each adds its own sl_scan_prefix, sl_scan_range and function for the next row.

#ifndef SHARDLOOM_SCAN_H
#define SHARDLOOM_SCAN_H

// The host's maximum rows per page.
#define SL_PAGE_ROWS 1000

// Frees a page of rows. Depending on the world, the function that wit-bindgen generates leaks their keys and values.
static inline void sl_rows_free(sl_rows *rows) {
  for (size_t at = 0; at < rows->len; at++) {
    sl_free(&rows->ptr[at].f0);
    sl_free(&rows->ptr[at].f1);
  }
  if (rows->len > 0) free(rows->ptr);
}

// A scan in progress. Free it with `sl_scan_end`.
typedef struct sl_scan {
  // The range that is not fetched yet. It has no upper bound unless `bounded` is set.
  sl_bytes start;
  sl_bytes end;
  bool bounded;
  bool reverse;
  // Set if the scan ended with an error.
  bool failed;
  // The number of rows that may still be fetched.
  size_t limit;
  // The current page, and the index of its next row.
  sl_rows rows;
  size_t at;
  // Borrowed from the bucket, if the scan has one.
  sl_option_text bucket;
} sl_scan;

static inline bool sl_read_range(sl_scan *scan, uint32_t rows, sl_text *error) {
  sl_text *bucket = scan->bucket.is_some ? &scan->bucket.val : NULL;
  return shardloom_shard_ranges_scan(bucket, &scan->start, scan->bounded ? &scan->end : NULL, rows, scan->reverse, &scan->rows, error);
}

// Makes a new scan start at the last key of its range, and read in descending order.
static inline sl_scan sl_reverse(sl_scan scan) {
  scan.reverse = true;
  return scan;
}

// Makes a new scan end after this many rows. Later rows are not read.
static inline sl_scan sl_limit(sl_scan scan, size_t rows) {
  scan.limit = rows;
  return scan;
}

static inline void sl_scan_end(sl_scan *scan) {
  sl_free(&scan->start);
  sl_free(&scan->end);
  sl_rows_free(&scan->rows);
  *scan = (sl_scan){0};
}

// Returns a scan of the state. An empty `end` is unbounded.
static inline sl_scan sl_range_bounds(sl_bytes start, sl_bytes end) {
  return (sl_scan){.start = sl_copy(start.ptr, start.len), .end = sl_copy(end.ptr, end.len), .bounded = end.len > 0, .limit = SIZE_MAX};
}

static inline sl_scan sl_prefix_bounds(sl_bytes prefix) {
  // The end is the first key after those with the prefix. A prefix that has only 0xff bytes has none.
  size_t len = prefix.len;
  while (len > 0 && prefix.ptr[len - 1] == 0xff) len--;
  sl_scan scan = sl_range_bounds(prefix, (sl_bytes){prefix.ptr, len});
  if (scan.bounded) scan.end.ptr[len - 1]++;
  return scan;
}

// Removes the keys up to and including `last` from the range, in the direction of the scan.
static inline void sl_scan_past(sl_scan *scan, sl_bytes last) {
  if (scan->reverse) {
    sl_free(&scan->end);
    scan->end = sl_copy(last.ptr, last.len);
    scan->bounded = true;
    return;
  }
  sl_free(&scan->start);
  scan->start = (sl_bytes){sl_alloc(last.len + 1), last.len + 1};
  if (last.len > 0) memcpy(scan->start.ptr, last.ptr, last.len);
  scan->start.ptr[last.len] = 0;
}

// Reads the next row. If the host fails, sets `scan->failed` and `error`, which the caller must free.
static inline bool sl_scan_advance(sl_scan *scan, sl_bytes *key, sl_bytes *value, sl_text *error) {
  if (scan->at == scan->rows.len) {
    if (scan->limit == 0) return false;
    sl_rows_free(&scan->rows);
    scan->rows = (sl_rows){0};
    scan->at = 0;
    scan->failed = !sl_read_range(scan, scan->limit < SL_PAGE_ROWS ? (uint32_t)scan->limit : SL_PAGE_ROWS, error);
    scan->limit = scan->rows.len == 0 ? 0 : scan->limit - scan->rows.len;
    if (scan->rows.len == 0) return false;
    sl_scan_past(scan, scan->rows.ptr[scan->rows.len - 1].f0);
  }
  *key = scan->rows.ptr[scan->at].f0;
  *value = scan->rows.ptr[scan->at].f1;
  scan->at++;
  return true;
}

#endif
