// Convenience over what `wit-bindgen c` makes of world `http-proxy-placed-keyvalue`, as `http-proxy-placed`: a component of wasi:http
// 0.2, with its requests and responses whole, buckets of wasi:keyvalue, timers, messages, questions, the feed, settings, log.
// What of the world is not used is not in the component.
//
//     static void answer(sl_request *request, sl_response *response) {
//       if (sl_equal(request->path, sl_c("/hello"))) sl_respond(response, 200, "hello\n");
//       else sl_respond(response, 404, "there is /hello\n");
//     }
//     SL_SERVE(answer)
//
// From status 500 on, whatever the request wrote is gone; below, it is kept, so check first and write then. `sl_bytes` is
// bytes with a length; text is UTF-8 in it, without a zero at its end. What a function hands out is the caller's to free with
// `sl_free`; what it takes stays its owner's, unless it is called `take`. No memory is a trap, which the host reports as the
// guest's limit.

#ifndef SHARDLOOM_HTTP_H
#define SHARDLOOM_HTTP_H

#include "http_proxy_placed.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

typedef http_proxy_placed_list_u8_t sl_bytes;
typedef http_proxy_placed_string_t sl_text;
typedef http_proxy_placed_option_string_t sl_option_text;
typedef wasi_http_0_2_0_types_list_tuple2_field_key_field_value_t sl_headers;

// A part of the state that is open, as the bindings take it, and its name.
typedef struct {
  wasi_keyvalue_0_2_0_draft_store_own_bucket_t own;
  sl_text name;
} sl_bucket;

typedef struct {
  // `GET` and the like.
  sl_bytes method;
  // The path behind the workload's name, as it came, and what follows its question mark.
  sl_bytes path;
  sl_bytes query;
  // Names are in lower case.
  sl_headers headers;
  sl_bytes body;
} sl_request;

typedef struct {
  uint16_t status;
  sl_headers headers;
  sl_bytes body;
} sl_response;

typedef sl_response sl_refusal;
typedef http_proxy_placed_list_tuple2_list_u8_list_u8_t sl_rows;

#include "shardloom_base.h"
#include "shardloom_scan.h"

// Responses

// Adds a header.
static inline void sl_header(sl_response *response, const char *name, sl_bytes value) {
  sl_append_header(&response->headers, name, value);
}

// Removes the headers of a name, which is in lower case there.
static inline void sl_drop_header(sl_response *response, const char *name) {
  size_t kept = 0;
  for (size_t at = 0; at < response->headers.len; at++) {
    if (!sl_equal(sl_view(response->headers.ptr[at].f0), sl_c(name))) {
      response->headers.ptr[kept++] = response->headers.ptr[at];
      continue;
    }
    free(response->headers.ptr[at].f0.ptr);
    if (response->headers.ptr[at].f1.len > 0) free(response->headers.ptr[at].f1.ptr);
  }
  if (kept == 0) free(response->headers.ptr);
  response->headers = (sl_headers){kept ? response->headers.ptr : NULL, kept};
}

// Responds with these bytes, of a type if there is one, in the place of what the response had for a body, and takes them over.
static inline void sl_respond_take(sl_response *response, uint16_t status, const char *type, sl_bytes body) {
  sl_drop_header(response, "content-type");
  sl_free(&response->body);
  response->status = status;
  response->body = body;
  if (type) sl_header(response, "content-type", sl_c(type));
}

static inline void sl_respond_take_text(sl_response *response, uint16_t status, sl_buffer text) {
  sl_respond_take(response, status, "text/plain; charset=utf-8", sl_view_buffer(&text));
}

static inline void sl_respond_take_json(sl_response *response, uint16_t status, sl_buffer json) {
  sl_respond_take(response, status, "application/json", sl_view_buffer(&json));
}

static inline void sl_respond(sl_response *response, uint16_t status, const char *text) {
  sl_respond_take(response, status, "text/plain; charset=utf-8", sl_copy(text, strlen(text)));
}

// Requests

// The part of the path behind its slash of that number, from 0, decoded; empty where the path has no such part, false where it is
// no text.
static inline bool sl_segment(const sl_request *request, size_t number, sl_bytes *segment) {
  size_t start = 0;
  for (size_t at = 0; at <= request->path.len; at++) {
    if (at < request->path.len && request->path.ptr[at] != '/') continue;
    // What is before the first slash is no part.
    if (start > 0 && number-- == 0) return sl_decode((sl_bytes){request->path.ptr + start, at - start}, segment);
    start = at + 1;
  }
  *segment = (sl_bytes){NULL, 0};
  return true;
}

// State, timers and messages: the functions return false, with a response of 500 in the host's words, where the host did not do it

static inline bool sl_host_refused(sl_refusal *refusal, bool over_bound, sl_bytes words) {
  (void)over_bound;
  sl_respond_take(refusal, 500, "text/plain; charset=utf-8", sl_copy(words.ptr, words.len));
  return false;
}

static inline bool sl_not_done(sl_response *response, wasi_keyvalue_0_2_0_draft_store_error_t *error) {
  bool other = error->tag == WASI_KEYVALUE_0_2_0_DRAFT_STORE_ERROR_OTHER;
  sl_bytes words = other ? sl_view(error->val.other) : sl_c("the state is not accessible");
  sl_respond_take(response, 500, "text/plain; charset=utf-8", sl_copy(words.ptr, words.len));
  wasi_keyvalue_0_2_0_draft_store_error_free(error);
  return false;
}

static inline bool sl_open_text(sl_text name, sl_bucket *bucket, sl_response *response) {
  wasi_keyvalue_0_2_0_draft_store_error_t error;
  if (!wasi_keyvalue_0_2_0_draft_store_open(&name, &bucket->own, &error)) return sl_not_done(response, &error);
  sl_bytes copy = sl_copy(name.ptr, name.len);
  bucket->name = (sl_text){copy.ptr, copy.len};
  return true;
}

// Opens a part of the state, by its name; to be given back with `sl_close`. In shard scope, all keys of the shard share it:
// what belongs to one of them is in `sl_open_of`.
static inline bool sl_open(const char *name, sl_bucket *bucket, sl_response *response) {
  return sl_open_text((sl_text){sl_c(name).ptr, strlen(name)}, bucket, response);
}

// Opens the bucket `NAME/KEY`, which has the rows of that key alone: no caller sees those of another one on the same shard. The
// whole name has at most 255 bytes.
static inline bool sl_open_of(const char *name, sl_bytes key, sl_bucket *bucket, sl_response *response) {
  sl_buffer text = {0};
  sl_append_c(&text, name);
  sl_append_c(&text, "/");
  sl_append(&text, key.ptr, key.len);
  bool opened = sl_open_text((sl_text){text.ptr, text.len}, bucket, response);
  free(text.ptr);
  return opened;
}

static inline void sl_close(sl_bucket bucket) {
  wasi_keyvalue_0_2_0_draft_store_bucket_drop_own(bucket.own);
  http_proxy_placed_string_free(&bucket.name);
}

// Reads a value; `found` tells whether the key has one. Keys are UTF-8.
static inline bool sl_get(sl_bucket bucket, sl_bytes key, bool *found, sl_bytes *value, sl_response *response) {
  sl_text text = {key.ptr, key.len};
  http_proxy_placed_option_list_u8_t kept;
  wasi_keyvalue_0_2_0_draft_store_error_t error;
  if (!wasi_keyvalue_0_2_0_draft_store_method_bucket_get(wasi_keyvalue_0_2_0_draft_store_borrow_bucket(bucket.own), &text, &kept, &error)) {
    return sl_not_done(response, &error);
  }
  *found = kept.is_some;
  if (kept.is_some) *value = kept.val;
  return true;
}

static inline bool sl_set(sl_bucket bucket, sl_bytes key, sl_bytes value, sl_response *response) {
  sl_text text = {key.ptr, key.len};
  wasi_keyvalue_0_2_0_draft_store_error_t error;
  return wasi_keyvalue_0_2_0_draft_store_method_bucket_set(wasi_keyvalue_0_2_0_draft_store_borrow_bucket(bucket.own), &text, &value, &error) ||
         sl_not_done(response, &error);
}

// Writes a value that is gone so many milliseconds later. A later write of the key replaces the value and its time.
static inline bool sl_set_for(sl_bucket bucket, sl_bytes key, sl_bytes value, uint64_t ms, sl_response *response) {
  // A key that is not UTF-8 is a trap in `sl_set`. The host takes it here, and could not list the bucket with it.
  if (!sl_is_utf8(key)) __builtin_trap();
  shardloom_shard_store_store_error_t error;
  return shardloom_shard_expiry_set(&bucket.name, &key, &value, ms, &error) || sl_not_taken(response, &error);
}

static inline bool sl_delete(sl_bucket bucket, sl_bytes key, sl_response *response) {
  sl_text text = {key.ptr, key.len};
  wasi_keyvalue_0_2_0_draft_store_error_t error;
  return wasi_keyvalue_0_2_0_draft_store_method_bucket_delete(wasi_keyvalue_0_2_0_draft_store_borrow_bucket(bucket.own), &text, &error) ||
         sl_not_done(response, &error);
}

// Reads the number under a key, which is 0 where there is nothing.
static inline bool sl_number(sl_bucket bucket, sl_bytes key, int64_t *number, sl_response *response) {
  bool found;
  sl_bytes kept;
  *number = 0;
  if (!sl_get(bucket, key, &found, &kept, response)) return false;
  if (!found) return true;
  bool is_negative = kept.len > 0 && kept.ptr[0] == '-';
  size_t sign = is_negative || (kept.len > 0 && kept.ptr[0] == '+');
  uint64_t size;
  bool right = sl_decimal((sl_bytes){kept.ptr + sign, kept.len - sign}, (uint64_t)INT64_MAX + is_negative, &size);
  sl_free(&kept);
  if (!right) return sl_host_refused(response, false, sl_c("the stored value is not a decimal integer in the supported range"));
  *number = (int64_t)(is_negative ? 0 - size : size);
  return true;
}

// Adds to the number under a key, which is 0 where there is nothing.
static inline bool sl_increment(sl_bucket bucket, sl_bytes key, int64_t by, int64_t *sum, sl_response *response) {
  int64_t number;
  if (!sl_number(bucket, key, &number, response)) return false;
  if (__builtin_add_overflow(number, by, sum)) return sl_host_refused(response, false, sl_c("the sum would overflow 64 bits"));
  if (number < 0 || by < 0) {
    // The host adds no numbers below zero.
    sl_buffer text = {0};
    if (*sum < 0) sl_append_c(&text, "-");
    sl_append_decimal(&text, *sum < 0 ? 0 - (uint64_t)*sum : (uint64_t)*sum);
    bool kept = sl_set(bucket, key, sl_view_buffer(&text), response);
    free(text.ptr);
    return kept;
  }
  sl_text text = {key.ptr, key.len};
  uint64_t added;
  wasi_keyvalue_0_2_0_draft_store_error_t error;
  if (!wasi_keyvalue_0_2_0_draft_atomics_increment(wasi_keyvalue_0_2_0_draft_store_borrow_bucket(bucket.own), &text, (uint64_t)by, &added, &error)) {
    return sl_not_done(response, &error);
  }
  *sum = (int64_t)added;
  return true;
}

// A walk over all keys of a bucket: `sl_next` while it is true, `sl_keys_end`; begin with zeroes but for the bucket.
typedef struct {
  sl_bucket bucket;
  wasi_keyvalue_0_2_0_draft_store_key_response_t page;
  size_t at;
  bool begun;
  bool failed;
} sl_keys;

// Frees the page that was read last.
static inline void sl_keys_end(sl_keys *keys) { http_proxy_placed_list_string_free(&keys->page.keys); }

// Reads the next key, which stays the walk's until the next call. `failed` tells an error, of which the response has the words, from the end.
static inline bool sl_next(sl_keys *keys, sl_bytes *key, sl_response *response) {
  while (keys->at == keys->page.keys.len) {
    if (keys->failed || (keys->begun && !keys->page.cursor.is_some)) return false;
    wasi_keyvalue_0_2_0_draft_store_key_response_t page;
    wasi_keyvalue_0_2_0_draft_store_error_t error;
    uint64_t *cursor = keys->begun ? &keys->page.cursor.val : NULL;
    keys->failed = !wasi_keyvalue_0_2_0_draft_store_method_bucket_list_keys(
        wasi_keyvalue_0_2_0_draft_store_borrow_bucket(keys->bucket.own), cursor, &page, &error);
    if (keys->failed) return sl_not_done(response, &error);
    sl_keys_end(keys);
    keys->page = page;
    keys->begun = true;
    keys->at = 0;
  }
  *key = sl_view(keys->page.keys.ptr[keys->at++]);
  return true;
}

static inline sl_scan sl_in_bucket(sl_bucket bucket, sl_scan scan) {
  scan.bucket = (sl_option_text){.is_some = true, .val = bucket.name};
  return scan;
}

// Starts a scan of the keys with a prefix, in key order. Call `sl_next_row` until it returns false, and then `sl_scan_end`, before
// you close the bucket. For the last 20 rows, use `sl_limit(sl_reverse(sl_scan_prefix(bucket, prefix)), 20)`. Scans work only on
// Shardloom.
static inline sl_scan sl_scan_prefix(sl_bucket bucket, sl_bytes prefix) { return sl_in_bucket(bucket, sl_prefix_bounds(prefix)); }

// Starts a scan from `start` (inclusive) to `end` (exclusive). An empty `end` is unbounded.
static inline sl_scan sl_scan_range(sl_bucket bucket, sl_bytes start, sl_bytes end) {
  return sl_in_bucket(bucket, sl_range_bounds(start, end));
}

// Reads the next row. The key and value belong to the scan, and are valid until the next call. An error ends the scan, sets
// `scan->failed`, and becomes the response.
static inline bool sl_next_row(sl_scan *scan, sl_bytes *key, sl_bytes *value, sl_response *response) {
  if (scan->failed) return false;
  sl_text error;
  bool found = sl_scan_advance(scan, key, value, &error);
  if (scan->failed) sl_respond_take(response, 500, "text/plain; charset=utf-8", sl_view(error));
  return found;
}

#include "shardloom_http_serve.h"

#endif
