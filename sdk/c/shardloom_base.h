// What handlers of both styles work with: bytes, text that grows, headers, timers, messages, settings and the log. `shardloom.h` and
// `shardloom_http.h` include it, after the types that it needs: sl_bytes, sl_text, sl_option_text, sl_headers, sl_request, and
// sl_refusal, in which a caller hears of what was not done.

#ifndef SHARDLOOM_BASE_H
#define SHARDLOOM_BASE_H

// Bytes

static inline void *sl_alloc(size_t len) {
  void *memory = malloc(len ? len : 1);
  if (!memory) __builtin_trap();
  return memory;
}

static inline void sl_free(sl_bytes *bytes) {
  if (bytes->len > 0) free(bytes->ptr);
  *bytes = (sl_bytes){NULL, 0};
}

static inline sl_bytes sl_copy(const void *bytes, size_t len) {
  if (len == 0) return (sl_bytes){NULL, 0};
  return (sl_bytes){memcpy(sl_alloc(len), bytes, len), len};
}

// The bytes of a text of the bindings, and of one of C: a view of them, not to be freed.
static inline sl_bytes sl_view(sl_text text) { return (sl_bytes){text.ptr, text.len}; }
static inline sl_bytes sl_c(const char *text) { return (sl_bytes){(uint8_t *)(uintptr_t)text, strlen(text)}; }

static inline bool sl_equal(sl_bytes a, sl_bytes b) {
  return a.len == b.len && (a.len == 0 || memcmp(a.ptr, b.ptr, a.len) == 0);
}

// Whether a text of the bindings, such as `request->method`, says this.
static inline bool sl_is(sl_text text, const char *other) { return sl_equal(sl_view(text), sl_c(other)); }

static inline bool sl_is_utf8(sl_bytes bytes) {
  for (size_t at = 0; at < bytes.len;) {
    uint8_t first = bytes.ptr[at++];
    if (first < 0x80) continue;
    size_t more = first < 0xc2 ? 0 : first < 0xe0 ? 1 : first < 0xf0 ? 2 : first < 0xf5 ? 3 : 0;
    if (more == 0 || bytes.len - at < more) return false;
    uint8_t second = bytes.ptr[at];
    if ((first == 0xe0 && second < 0xa0) || (first == 0xed && second > 0x9f)) return false;
    if ((first == 0xf0 && second < 0x90) || (first == 0xf4 && second > 0x8f)) return false;
    for (; more > 0; more--) {
      if ((bytes.ptr[at++] & 0xc0) != 0x80) return false;
    }
  }
  return true;
}

// Reads digits, and nothing else, as a number that is at most `most`.
static inline bool sl_decimal(sl_bytes text, uint64_t most, uint64_t *number) {
  uint64_t sum = 0;
  for (size_t at = 0; at < text.len; at++) {
    unsigned digit = (unsigned)text.ptr[at] - '0';
    if (digit > 9 || sum > (UINT64_MAX - digit) / 10) return false;
    sum = sum * 10 + digit;
  }
  if (text.len == 0 || sum > most) return false;
  *number = sum;
  return true;
}

// Text that grows

typedef struct {
  uint8_t *ptr;
  size_t len;
  size_t room;
} sl_buffer;

static inline void sl_append(sl_buffer *buffer, const void *bytes, size_t len) {
  if (len == 0) return;
  if (buffer->room - buffer->len < len) {
    size_t room = buffer->room < 64 ? 64 : buffer->room * 2;
    if (room - buffer->len < len) room = buffer->len + len;
    uint8_t *ptr = realloc(buffer->ptr, room);
    if (!ptr) __builtin_trap();
    buffer->ptr = ptr;
    buffer->room = room;
  }
  memcpy(buffer->ptr + buffer->len, bytes, len);
  buffer->len += len;
}

static inline void sl_append_c(sl_buffer *buffer, const char *text) { sl_append(buffer, text, strlen(text)); }

static inline void sl_append_decimal(sl_buffer *buffer, uint64_t number) {
  char digits[20];
  size_t at = sizeof digits;
  do digits[--at] = (char)('0' + number % 10);
  while (number /= 10);
  sl_append(buffer, digits + at, sizeof digits - at);
}

// Appends text as JSON says it, quotes included.
static inline void sl_append_json(sl_buffer *buffer, sl_bytes text) {
  static const char hex[] = "0123456789abcdef";
  static const char escapes[] = "btn\0fr";
  sl_append_c(buffer, "\"");
  for (size_t at = 0; at < text.len; at++) {
    uint8_t c = text.ptr[at];
    if (c == '"' || c == '\\') {
      sl_append(buffer, (char[]){'\\', (char)c}, 2);
    } else if (c >= '\b' && c <= '\r' && escapes[c - '\b']) {
      sl_append(buffer, (char[]){'\\', escapes[c - '\b']}, 2);
    } else if (c < ' ') {
      sl_append(buffer, (char[]){'\\', 'u', '0', '0', hex[c >> 4], hex[c & 15]}, 6);
    } else {
      sl_append(buffer, &c, 1);
    }
  }
  sl_append_c(buffer, "\"");
}

static inline sl_bytes sl_view_buffer(const sl_buffer *buffer) { return (sl_bytes){buffer->ptr, buffer->len}; }

// Percent-encoding, as URLs have it

// Appends text so that it can be a part of a path: all but letters and digits is encoded.
static inline void sl_append_encoded(sl_buffer *buffer, sl_bytes text) {
  static const char hex[] = "0123456789ABCDEF";
  for (size_t at = 0; at < text.len; at++) {
    uint8_t c = text.ptr[at], small = c | 0x20;
    if ((c >= '0' && c <= '9') || (small >= 'a' && small <= 'z')) sl_append(buffer, &c, 1);
    else sl_append(buffer, (char[]){'%', hex[c >> 4], hex[c & 15]}, 3);
  }
}

static inline int sl_hex_digit(uint8_t c) {
  if (c >= '0' && c <= '9') return c - '0';
  c |= 0x20;
  return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

// Decodes `%20` and the like; false where that is no UTF-8, or no encoding.
static inline bool sl_decode(sl_bytes text, sl_bytes *decoded) {
  sl_bytes out = {text.len ? sl_alloc(text.len) : NULL, 0};
  bool right = true;
  for (size_t at = 0; right && at < text.len; at++) {
    uint8_t c = text.ptr[at];
    if (c == '%') {
      int high = text.len - at > 2 ? sl_hex_digit(text.ptr[at + 1]) : -1;
      int low = high < 0 ? -1 : sl_hex_digit(text.ptr[at + 2]);
      right = low >= 0;
      c = (uint8_t)(high * 16 + low);
      at += 2;
    }
    if (right) out.ptr[out.len++] = c;
  }
  if (right && sl_is_utf8(out)) {
    if (out.len == 0) free(out.ptr);
    *decoded = out.len ? out : (sl_bytes){NULL, 0};
    return true;
  }
  free(out.ptr);
  return false;
}

// Headers

// The first header of a name, which is to be in lower case: a view of it.
static inline bool sl_header_of(const sl_request *request, const char *name, sl_bytes *value) {
  for (size_t at = 0; at < request->headers.len; at++) {
    if (!sl_equal(sl_view(request->headers.ptr[at].f0), sl_c(name))) continue;
    memcpy(value, &request->headers.ptr[at].f1, sizeof *value);
    return true;
  }
  return false;
}

// Whether the header that says who calls begins so; `rest` is a view of what follows.
static inline bool sl_from(const sl_request *request, const char *beginning, sl_bytes *rest) {
  sl_bytes from, wanted = sl_c(beginning);
  if (!sl_header_of(request, "shardloom-from", &from)) return false;
  if (from.len < wanted.len || !sl_equal((sl_bytes){from.ptr, wanted.len}, wanted)) return false;
  *rest = (sl_bytes){from.ptr + wanted.len, from.len - wanted.len};
  return true;
}

// Reads a workload, a space and a percent-encoded key, and hands out both.
static inline bool sl_read_sender(sl_bytes who, sl_bytes *workload, sl_bytes *key) {
  uint8_t *space = memchr(who.ptr, ' ', who.len);
  if (!space || !sl_decode((sl_bytes){space + 1, who.len - (size_t)(space + 1 - who.ptr)}, key)) return false;
  *workload = sl_copy(who.ptr, (size_t)(space - who.ptr));
  return true;
}

// What the host does not take

// Makes a refusal of the host's words, of a bound or of something else, and returns false.
static inline bool sl_host_refused(sl_refusal *refusal, bool over_bound, sl_bytes words);

static inline bool sl_no_room(sl_refusal *refusal) {
  return sl_host_refused(refusal, false, sl_c("this shard has no room for more keys"));
}

static inline bool sl_too_late(sl_refusal *refusal) { return sl_host_refused(refusal, false, sl_c("cannot write after the reply has started")); }

// Turns a write that was not taken into the refusal that the caller should hear.
static inline bool sl_not_taken(sl_refusal *refusal, shardloom_shard_store_store_error_t *error) {
  switch (error->tag) {
    case SHARDLOOM_SHARD_STORE_STORE_ERROR_TOO_LARGE:
      sl_host_refused(refusal, true, sl_view(error->val.too_large));
      break;
    case SHARDLOOM_SHARD_STORE_STORE_ERROR_QUOTA_EXCEEDED:
      sl_no_room(refusal);
      break;
    default:
      sl_too_late(refusal);
  }
  shardloom_shard_store_store_error_free(error);
  return false;
}

// Erases the object of the call once the call has replied: its values, its timers, the messages that wait for it, and the replies of
// earlier calls. What this call writes goes, too; the messages that it sends arrive. It is refused where the state belongs to the shard.
static inline bool sl_erase(sl_refusal *refusal) {
  shardloom_shard_store_store_error_t error;
  return shardloom_shard_erasure_erase(&error) || sl_not_taken(refusal, &error);
}

// Timers: calls that the workload makes to itself later. Each belongs to the key of the call that sets it, and has a name there.
// They are kept or taken back with what the call writes. Names and methods must be UTF-8.

static inline bool sl_no_timer(sl_refusal *refusal, shardloom_shard_timers_timer_error_t *error) {
  switch (error->tag) {
    case SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_INVALID:
      sl_host_refused(refusal, false, sl_view(error->val.invalid));
      break;
    case SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_TOO_LARGE:
      sl_host_refused(refusal, true, sl_view(error->val.too_large));
      break;
    case SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_QUOTA_EXCEEDED:
      sl_no_room(refusal);
      break;
    default:
      sl_too_late(refusal);
  }
  shardloom_shard_timers_timer_error_free(error);
  return false;
}

static inline bool sl_timer_set(sl_bytes name, shardloom_shard_timers_due_t due, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  sl_text named = {name.ptr, name.len}, called = {method.ptr, method.len};
  shardloom_shard_timers_timer_error_t error;
  return shardloom_shard_timers_set(&named, &due, &called, &body, &error) || sl_no_timer(refusal, &error);
}

// Sets a timer that is due in so many milliseconds, in place of the one that the key may have under this name; false, with the
// refusal, where it is not taken. In a component of wasi:http the method is a path, which gets a POST.
static inline bool sl_timer_after(sl_bytes name, uint64_t ms, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  shardloom_shard_timers_due_t due = {.tag = SHARDLOOM_SHARD_TIMERS_DUE_AFTER, .val.after = ms};
  return sl_timer_set(name, due, method, body, refusal);
}

// The same for one that is due again and again, with so many milliseconds in between: at least 100. If dates were missed, it runs
// once for all of them.
static inline bool sl_timer_every(sl_bytes name, uint64_t ms, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  shardloom_shard_timers_due_t due = {.tag = SHARDLOOM_SHARD_TIMERS_DUE_EVERY, .val.every = ms};
  return sl_timer_set(name, due, method, body, refusal);
}

// The same for one that is due at a time: milliseconds since 1970, by the cluster's clock. One that is past is due at once.
static inline bool sl_timer_at(sl_bytes name, uint64_t ms, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  shardloom_shard_timers_due_t due = {.tag = SHARDLOOM_SHARD_TIMERS_DUE_AT, .val.at = ms};
  return sl_timer_set(name, due, method, body, refusal);
}

// The same for one that is due again and again by a calendar. `every` is such as `1 day`, `3 months` or `90 minutes`; days and longer
// units keep the time of day through daylight saving. `first` is `2031-03-01 03:00`, `2031-03-01`, or `03:00` for today's, as the clocks
// of `zone` show it: an IANA name, such as `Europe/Berlin` or `UTC`. Dates that are past are left out. All three must be UTF-8.
static inline bool sl_timer_repeat(sl_bytes name, sl_bytes every, sl_bytes first, sl_bytes zone, sl_bytes method, sl_bytes body,
                                   sl_refusal *refusal) {
  sl_text named = {name.ptr, name.len}, called = {method.ptr, method.len};
  shardloom_shard_calendar_dates_t dates = {.every = {every.ptr, every.len}, .first = {first.ptr, first.len}, .zone = {zone.ptr, zone.len}};
  shardloom_shard_calendar_timer_error_t error;
  return shardloom_shard_calendar_repeat(&named, &dates, &called, &body, &error) || sl_no_timer(refusal, &error);
}

// Removes a timer; `found` tells whether there was one of this name. False, with the refusal, where that is not taken.
static inline bool sl_timer_cancel(sl_bytes name, bool *found, sl_refusal *refusal) {
  sl_text named = {name.ptr, name.len};
  shardloom_shard_timers_timer_error_t error;
  return shardloom_shard_timers_cancel(&named, found, &error) || sl_no_timer(refusal, &error);
}

// A timer as it is set: `name`, `method`, `body`, and in milliseconds `due_at`, which has no value where the timer was set aside, and
// `every`, which has one where it runs again and again.
typedef shardloom_shard_timers_timer_t sl_timer;

// A walk over the key's timers, by name: `sl_next_timer` while it is true, `sl_timers_end`; begin with zeroes.
typedef struct {
  shardloom_shard_timers_list_timer_t page;
  size_t at;
} sl_timers;

static inline void sl_timers_end(sl_timers *timers) {
  // Depending on the world, the function that wit-bindgen generates leaks the bodies.
  for (size_t at = 0; at < timers->page.len; at++) sl_free(&timers->page.ptr[at].body);
  shardloom_shard_timers_list_timer_free(&timers->page);
  *timers = (sl_timers){0};
}

// Reads the next timer; what it points to stays the walk's, until the next call.
static inline bool sl_next_timer(sl_timers *timers, sl_timer *timer) {
  if (timers->at == timers->page.len) {
    shardloom_shard_timers_list_timer_t page;
    shardloom_shard_timers_list(timers->at > 0 ? &timers->page.ptr[timers->at - 1].name : NULL, 1000, &page);
    if (page.len == 0) return false;
    sl_timers_end(timers);
    timers->page = page;
  }
  *timer = timers->page.ptr[timers->at++];
  return true;
}

// Messages: calls that other keys carry out, and that this one does not wait for. They are sent with what the call writes, or not at all.
// Those from one key to another are carried out in the order in which they were sent. Keys, methods and workloads must be UTF-8.

static inline bool sl_no_message(sl_refusal *refusal, shardloom_shard_messages_message_error_t *error) {
  switch (error->tag) {
    case SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_INVALID:
      sl_host_refused(refusal, false, sl_view(error->val.invalid));
      break;
    case SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_REFUSED:
      sl_host_refused(refusal, false, sl_view(error->val.refused));
      break;
    case SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_TOO_LARGE:
      sl_host_refused(refusal, true, sl_view(error->val.too_large));
      break;
    case SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_QUOTA_EXCEEDED:
      sl_no_room(refusal);
      break;
    default:
      sl_too_late(refusal);
  }
  shardloom_shard_messages_message_error_free(error);
  return false;
}

// Sends a message to a key of this workload; false, with the refusal, where it is not taken. In a component of wasi:http the method is a
// path, which gets a POST; `sl_append_encoded` writes a key into one.
static inline bool sl_message_send(sl_bytes key, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  sl_text to = {key.ptr, key.len}, called = {method.ptr, method.len};
  shardloom_shard_messages_message_error_t error;
  return shardloom_shard_messages_send(NULL, &to, &called, &body, &error) || sl_no_message(refusal, &error);
}

// The same to a key of another workload, by its name. This one must be deployed with `--grant call:NAME`.
static inline bool sl_message_send_to(sl_bytes workload, sl_bytes key, sl_bytes method, sl_bytes body, sl_refusal *refusal) {
  sl_text of = {workload.ptr, workload.len}, to = {key.ptr, key.len}, called = {method.ptr, method.len};
  shardloom_shard_messages_message_error_t error;
  return shardloom_shard_messages_send(&of, &to, &called, &body, &error) || sl_no_message(refusal, &error);
}

// Tells which key of which workload has sent the message that this call is; false for any other call.
static inline bool sl_message_from(const sl_request *request, sl_bytes *workload, sl_bytes *key) {
  sl_bytes rest;
  return sl_from(request, "message ", &rest) && sl_read_sender(rest, workload, key);
}

// Settings and log

// Reads a setting of the deployment; false where it is not set or cannot be read.
static inline bool sl_config(sl_bytes key, sl_bytes *value) {
  sl_text name = {key.ptr, key.len};
  sl_option_text found;
  wasi_config_store_error_t error;
  if (!wasi_config_store_get(&name, &found, &error)) {
    wasi_config_store_error_free(&error);
    return false;
  }
  if (!found.is_some) return false;
  *value = sl_view(found.val);
  return true;
}

// Writes to the node's log; `level` is one of WASI_LOGGING_LOGGING_LEVEL_*. Both texts must be UTF-8.
static inline void sl_log(wasi_logging_logging_level_t level, const char *context, sl_bytes message) {
  sl_text where = {sl_c(context).ptr, strlen(context)};
  sl_text what = {message.ptr, message.len};
  wasi_logging_logging_log(level, &where, &what);
}

#include "shardloom_feed.h"
#include "shardloom_questions.h"
#include "shardloom_wire.h"
#include "shardloom_fetch.h"

#endif
