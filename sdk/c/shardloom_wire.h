// The wasi:http helpers that HTTP components and outbound requests share. `shardloom_base.h` includes this file.

#ifndef SHARDLOOM_WIRE_H
#define SHARDLOOM_WIRE_H

// Compares bytes with ASCII text, ignoring case.
static inline bool sl_equal_ignoring_case(sl_bytes bytes, const char *text) {
  if (bytes.len != strlen(text)) return false;
  for (size_t at = 0; at < bytes.len; at++) {
    uint8_t a = bytes.ptr[at], b = (uint8_t)text[at], lower = a | 0x20;
    if (a != b && !(lower >= 'a' && lower <= 'z' && lower == (b | 0x20))) return false;
  }
  return true;
}

// Finds the first header with this name, and stores a view of its value.
static inline bool sl_find_header(sl_headers headers, const char *name, sl_bytes *value) {
  for (size_t at = 0; at < headers.len; at++) {
    if (!sl_equal_ignoring_case(sl_view(headers.ptr[at].f0), name)) continue;
    *value = (sl_bytes){headers.ptr[at].f1.ptr, headers.ptr[at].f1.len};
    return true;
  }
  return false;
}

// Appends a copy of a header.
static inline void sl_append_header(sl_headers *headers, const char *name, sl_bytes value) {
  void *ptr = realloc(headers->len ? headers->ptr : NULL, (headers->len + 1) * sizeof *headers->ptr);
  if (!ptr) __builtin_trap();
  headers->ptr = ptr;
  sl_bytes key = sl_copy(name, strlen(name)), copy = sl_copy(value.ptr, value.len);
  headers->ptr[headers->len].f0 = (sl_text){key.ptr, key.len};
  memcpy(&headers->ptr[headers->len++].f1, &copy, sizeof copy);
}

static inline void sl_headers_free(sl_headers *headers) {
  for (size_t at = 0; at < headers->len; at++) {
    if (headers->ptr[at].f0.len > 0) free(headers->ptr[at].f0.ptr);
    if (headers->ptr[at].f1.len > 0) free(headers->ptr[at].f1.ptr);
  }
  if (headers->len > 0) free(headers->ptr);
  *headers = (sl_headers){NULL, 0};
}

static inline void sl_block_on(wasi_io_poll_own_pollable_t pollable) {
  wasi_io_poll_method_pollable_block(wasi_io_poll_borrow_pollable(pollable));
  wasi_io_poll_pollable_drop_own(pollable);
}

// Writes all bytes. Returns false if the peer has stopped reading. Does not flush, because flushes are slow.
static inline bool sl_write(wasi_io_streams_borrow_output_stream_t stream, sl_bytes bytes) {
  while (bytes.len > 0) {
    uint64_t capacity;
    wasi_io_streams_stream_error_t error;
    bool is_open = wasi_io_streams_method_output_stream_check_write(stream, &capacity, &error);
    if (is_open && capacity == 0) {
      sl_block_on(wasi_io_streams_method_output_stream_subscribe(stream));
      continue;
    }
    sl_bytes chunk = bytes;
    if (is_open && capacity < chunk.len) chunk.len = (size_t)capacity;
    if (!is_open || !wasi_io_streams_method_output_stream_write(stream, &chunk, &error)) {
      // The generated free function does not drop the error's handle.
      if (error.tag == WASI_IO_STREAMS_STREAM_ERROR_LAST_OPERATION_FAILED) wasi_io_error_error_drop_own(error.val.last_operation_failed);
      return false;
    }
    bytes = (sl_bytes){bytes.ptr + chunk.len, bytes.len - chunk.len};
  }
  return true;
}

#endif
