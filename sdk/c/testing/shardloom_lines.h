// The lines to and from `shardloom test-host`, as `sdk/WORLD.md` has them; `shardloom_world.h` includes it.

#ifndef SHARDLOOM_LINES_H
#define SHARDLOOM_LINES_H

char *world_exchange(const unsigned char *line, size_t len);
#ifndef WORLD_PIPE_APART
#include "shardloom_pipe.c"
#endif

// An answer. Its values stay until the next call; one that is none has no `ptr`. Only `world.refusal` makes it WORLD_CLOSED,
// and only a question WORLD_FAILED.
typedef struct {
  enum { WORLD_OK, WORLD_INVALID, WORLD_REFUSED, WORLD_TOO_LARGE, WORLD_QUOTA_EXCEEDED, WORLD_CLOSED, WORLD_FAILED, WORLD_SQL_ERROR } tag;
  sl_bytes *values;
  size_t len;
} world_said;

// No value, in a line that is sent.
#define WORLD_NONE ((sl_bytes){NULL, SIZE_MAX})
// The values of a line, and how many they are.
#define WORLD_VALUES(...) (sl_bytes[]){__VA_ARGS__}, sizeof((sl_bytes[]){__VA_ARGS__}) / sizeof(sl_bytes)
#define WORLD_ASK(word, ...) world_ask(word, WORLD_VALUES(__VA_ARGS__))

static struct {
  // Pointers to the memory of answers. The first of them, up to `lasting` bytes, are those of `reset`.
  sl_buffer pointers;
  size_t lasting;
  // The answer to `reset`: the workload's name, then name and value of each setting of the project.
  world_said project;
} world_memory;

static inline void *world_keep(void *memory) {
  sl_append(&world_memory.pointers, &memory, sizeof memory);
  return memory;
}

static inline void world_forget(void) {
  sl_buffer *pointers = &world_memory.pointers;
  while (pointers->len > world_memory.lasting) free(*(void **)(pointers->ptr + (pointers->len -= sizeof(void *))));
}

static inline sl_bytes world_maybe(const sl_text *text) { return text ? sl_view(*text) : WORLD_NONE; }
static inline sl_text world_text(sl_bytes value) { return (sl_text){value.ptr, value.len}; }
static inline sl_bytes world_copy(sl_bytes value) { return sl_copy(value.ptr, value.len); }
static inline sl_text world_copy_text(sl_text text) { return world_text(world_copy(sl_view(text))); }

static inline sl_bytes world_decimal(uint64_t number) {
  sl_buffer text = {0};
  sl_append_decimal(&text, number);
  return (sl_bytes){world_keep(text.ptr), text.len};
}

// Reads a value of an answer; no value is 0.
static inline uint64_t world_number(sl_bytes value) {
  uint64_t number;
  return sl_decimal(value, UINT64_MAX, &number) ? number : 0;
}

// Decodes the values of an answer where they stand, and ends its first word.
static inline world_said world_decode(char *line) {
  world_said said = {0};
  sl_buffer values = {0};
  for (char *at = strchr(line, ' '); at; said.len++) {
    *at++ = 0;
    sl_bytes value = {*at == '-' ? NULL : (uint8_t *)at, 0};
    for (int high, low; (high = sl_hex_digit((uint8_t)at[0])) >= 0 && (low = sl_hex_digit((uint8_t)at[1])) >= 0; at += 2) {
      value.ptr[value.len++] = (uint8_t)(high * 16 + low);
    }
    sl_append(&values, &value, sizeof value);
    at = strchr(at, ' ');
  }
  said.values = world_keep(values.ptr);
  return said;
}

static inline world_said world_send_line(const char *word, const sl_bytes *values, size_t len) {
  static const char hex[] = "0123456789abcdef", *const tags[] = {"ok", "invalid", "refused", "too-large", "quota-exceeded"};
  sl_buffer line = {0};
  sl_append_c(&line, word);
  for (size_t number = 0; number < len; number++) {
    sl_bytes value = values[number];
    sl_append_c(&line, value.len == SIZE_MAX ? " -" : " ");
    for (size_t at = 0; value.len != SIZE_MAX && at < value.len; at++) {
      sl_append(&line, (char[]){hex[value.ptr[at] >> 4], hex[value.ptr[at] & 15]}, 2);
    }
  }
  sl_append_c(&line, "\n");
  char *answer = world_keep(world_exchange(world_keep(line.ptr), line.len));
  world_said said = world_decode(answer);
  while (said.tag < WORLD_CLOSED && strcmp(answer, tags[said.tag]) != 0) said.tag++;
  if (said.tag < WORLD_CLOSED) return said;
  if (strcmp(answer, "sql-error") == 0) return (world_said){WORLD_SQL_ERROR, said.values, said.len};
  bool has_failed = strcmp(answer, "failed") == 0;
  if (has_failed && (strcmp(word, "ask") == 0 || strcmp(word, "end") == 0)) return (world_said){WORLD_FAILED, said.values, said.len};
  sl_bytes why = (has_failed || strcmp(answer, "error") == 0) && said.len > 0 ? said.values[0] : sl_c("unexpected response");
  fprintf(stderr, "test host request `%s` failed: %.*s\n", word, (int)why.len, (const char *)why.ptr);
  exit(1);
}

// What the project deploys. Asking for it resets the world, so it comes before any other line.
static inline world_said world_project(void) {
  if (world_memory.lasting == 0) {
    world_memory.project = world_send_line("reset", NULL, 0);
    world_memory.lasting = world_memory.pointers.len;
  }
  return world_memory.project;
}

// Sends a line, and gives its answer. A mistake of the test ends it.
static inline world_said world_ask(const char *word, const sl_bytes *values, size_t len) {
  world_project();
  return world_send_line(word, values, len);
}

#endif
