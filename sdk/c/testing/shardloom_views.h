// What a test looks at: values, timers, messages and what followers are told; `shardloom_world.h` includes it.
//
// They are asked for when the test looks, and not after each write: `world` and `world_calendar` are macros for that.
// What they point to stays until the next call. Changing it changes nothing in the world.

#ifndef SHARDLOOM_VIEWS_H
#define SHARDLOOM_VIEWS_H

// Which views show the world as it is.
static struct world_fresh {
  bool rows, calendar, messages;
} world_fresh;

static inline void world_end_call(const char *how) {
  WORLD_ASK("end", sl_c(how));
  world_fresh = (struct world_fresh){0};
}

// Values

static inline struct world_test *world_with_rows(void) {
  if (world_fresh.rows) return &world_test;
  world_said said = world_ask("values", NULL, 0);
  world_test.rows = world_keep(sl_alloc(said.len / 3 * sizeof *world_test.rows));
  world_test.rows_len = 0;
  for (size_t at = 0; at < said.len; at += 3) {
    if (!said.values[at].ptr) world_test.rows[world_test.rows_len++] = (struct world_row){said.values[at + 1], said.values[at + 2]};
  }
  world_fresh.rows = true;
  return &world_test;
}
#define world (*world_with_rows())

static inline int world_compare(sl_bytes a, sl_bytes b) {
  size_t len = a.len < b.len ? a.len : b.len;
  int order = len ? memcmp(a.ptr, b.ptr, len) : 0;
  return order ? order : (a.len > b.len) - (a.len < b.len);
}

// Finds a key among `world.rows`, or the place where it belongs.
static inline bool world_find(sl_bytes key, size_t *at) {
  for (*at = 0; *at < world.rows_len; ++*at) {
    int order = world_compare(world.rows[*at].key, key);
    if (order >= 0) return order == 0;
  }
  return false;
}

// Timers

typedef struct {
  sl_bytes key;
  sl_timer timer;
} world_timer;

// The keys that have set timers, in order: no line lists them.
static sl_bytes *world_timed_keys;
static size_t world_timed_keys_len;

static inline void world_note_timed_key(void) {
  size_t at = 0, len = world_timed_keys_len;
  while (at < len && world_compare(world_timed_keys[at], world_test.key) < 0) at++;
  if (at < len && sl_equal(world_timed_keys[at], world_test.key)) return;
  if (!(world_timed_keys = realloc(world_timed_keys, ++world_timed_keys_len * sizeof(sl_bytes)))) abort();
  memmove(&world_timed_keys[at + 1], &world_timed_keys[at], (len - at) * sizeof(sl_bytes));
  world_timed_keys[at] = world_copy(world_test.key);
}

static inline sl_timer world_read_timer(const sl_bytes *row) {
  return (sl_timer){world_text(row[0]), {row[1].ptr != NULL, world_number(row[1])}, {row[2].ptr != NULL, world_number(row[2])},
                    world_text(row[3]), row[4]};
}

// Appends a `world_timer` for each timer of a key.
static inline void world_append_timers(sl_buffer *timers, sl_bytes key) {
  sl_bytes after = WORLD_NONE;
  for (world_said said; (said = WORLD_ASK("timers", key, after, sl_c("1000"))).len > 0; after = said.values[said.len - 5]) {
    for (size_t at = 0; at < said.len; at += 5) sl_append(timers, &(world_timer){key, world_read_timer(&said.values[at])}, sizeof(world_timer));
  }
}

static inline const sl_timer *world_find_timer(sl_bytes key, sl_bytes name) {
  sl_buffer found = {0};
  world_append_timers(&found, key);
  const world_timer *timers = world_keep(found.ptr);
  for (size_t at = 0; at < found.len / sizeof *timers; at++) {
    if (sl_equal(sl_view(timers[at].timer.name), name)) return &timers[at].timer;
  }
  return NULL;
}

// The timer that a key has under a name, until the next call; NULL where there is none.
static inline const sl_timer *world_timer_of(const char *key, const char *name) { return world_find_timer(sl_c(key), sl_c(name)); }

struct world_clock {
  // Milliseconds since 1970; it stands still but for `world_advance`.
  uint64_t now_ms;
  // By key and name.
  struct {
    world_timer *ptr;
    size_t len;
  } timers;
};

static inline const struct world_clock *world_with_timers(void) {
  static struct world_clock view;
  if (world_fresh.calendar) return &view;
  sl_buffer all = {0};
  for (size_t at = 0; at < world_timed_keys_len; at++) world_append_timers(&all, world_timed_keys[at]);
  view = (struct world_clock){world_number(world_ask("now", NULL, 0).values[0]), {world_keep(all.ptr), all.len / sizeof(world_timer)}};
  world_fresh.calendar = true;
  return &view;
}
#define world_calendar (*world_with_timers())

// Messages

typedef struct {
  // The key that has sent it.
  sl_text from;
  // The workload and the key that it is for.
  sl_text workload;
  sl_text key;
  // What it calls, and what the call brings.
  sl_text method;
  sl_bytes body;
} world_message;

// The message of that number, from 0, among those that were sent and not carried out, until the next call; NULL where there are fewer.
static inline const world_message *world_message_at(size_t number) {
  static world_said all;
  if (!world_fresh.messages) all = world_ask("messages", NULL, 0);
  world_fresh.messages = true;
  if (number >= all.len / 5) return NULL;
  const sl_bytes *row = &all.values[5 * number];
  world_message message = {world_text(row[4]), world_text(row[0]), world_text(row[1]), world_text(row[2]), row[3]};
  return world_keep(sl_copy(&message, sizeof message).ptr);
}

// The feed

typedef struct {
  // The object whose followers were told.
  sl_text key;
  // `event`, `hint`, `binary-event`, `binary-hint` or `recheck`.
  sl_text kind;
  sl_text topic;
  // Empty for a recheck.
  sl_text data;
} world_telling;

typedef struct {
  const world_telling *ptr;
  size_t len;
} world_tellings;

// What was published, hinted and rechecked since the last time, in order, until the next call. Of a refused call there are only the hints.
static inline world_tellings world_told(void) {
  world_said said = world_ask("told", NULL, 0);
  world_telling *all = world_keep(sl_alloc(said.len / 4 * sizeof *all));
  for (size_t at = 0; at < said.len / 4; at++) {
    const sl_bytes *row = &said.values[4 * at];
    all[at] = (world_telling){world_text(row[0]), world_text(row[1]), world_text(row[2]), world_text(row[3])};
  }
  return (world_tellings){all, said.len / 4};
}

#endif
