// Stands for the bindings: passes the imports of a handler on to `shardloom test-host`; `shardloom_world.h` includes it.

#ifndef SHARDLOOM_IMPORTS_H
#define SHARDLOOM_IMPORTS_H

// What the bindings have

void shard_handler_list_u8_free(shard_handler_list_u8_t *bytes) {
  if (bytes->len > 0) free(bytes->ptr);
}

void shard_handler_string_free(shard_handler_string_t *text) {
  if (text->len > 0) free(text->ptr);
}

void shard_handler_string_dup(sl_text *text, const char *other) { *text = world_text(world_copy(sl_c(other))); }

void shard_handler_list_tuple2_list_u8_list_u8_free(shard_handler_list_tuple2_list_u8_list_u8_t *list) {
  for (size_t at = 0; at < list->len; at++) {
    shard_handler_list_u8_free(&list->ptr[at].f0);
    shard_handler_list_u8_free(&list->ptr[at].f1);
  }
  if (list->len > 0) free(list->ptr);
}

void shard_handler_list_tuple2_string_string_free(shard_handler_list_tuple2_string_string_t *list) {
  for (size_t at = 0; at < list->len; at++) {
    shard_handler_string_free(&list->ptr[at].f0);
    shard_handler_string_free(&list->ptr[at].f1);
  }
  if (list->len > 0) free(list->ptr);
}

// That of wit-bindgen 0.60.0 leaves the lists of an exported function's records alone.
void exports_shardloom_shard_handler_request_free(sl_request *request) {
  shard_handler_string_free(&request->key);
  shard_handler_string_free(&request->method);
}

void shardloom_shard_store_store_error_free(shardloom_shard_store_store_error_t *error) {
  if (error->tag == SHARDLOOM_SHARD_STORE_STORE_ERROR_TOO_LARGE) shard_handler_string_free(&error->val.too_large);
}

void wasi_config_store_error_free(wasi_config_store_error_t *error) { shard_handler_string_free(&error->val.io); }

void shardloom_shard_shard_info_place_free(shardloom_shard_shard_info_place_t *place) {
  shard_handler_string_free(&place->node);
  shard_handler_string_free(&place->workload);
}

void shardloom_shard_timers_timer_free(shardloom_shard_timers_timer_t *timer) {
  shard_handler_string_free(&timer->name);
  shard_handler_string_free(&timer->method);
  shard_handler_list_u8_free(&timer->body);
}

void shardloom_shard_timers_list_timer_free(shardloom_shard_timers_list_timer_t *list) {
  for (size_t at = 0; at < list->len; at++) shardloom_shard_timers_timer_free(&list->ptr[at]);
  if (list->len > 0) free(list->ptr);
}

void shardloom_shard_timers_timer_error_free(shardloom_shard_timers_timer_error_t *error) {
  if (error->tag == SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_INVALID) shard_handler_string_free(&error->val.invalid);
  if (error->tag == SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_TOO_LARGE) shard_handler_string_free(&error->val.too_large);
}

void shardloom_shard_messages_message_error_free(shardloom_shard_messages_message_error_t *error) {
  if (error->tag == SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_INVALID) shard_handler_string_free(&error->val.invalid);
  if (error->tag == SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_REFUSED) shard_handler_string_free(&error->val.refused);
  if (error->tag == SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_TOO_LARGE) shard_handler_string_free(&error->val.too_large);
}

// Writes

// Asks for a change, unless the test has it refused. Outside of a call it is a call of its own, for the last key.
static inline world_said world_write(const char *word, const sl_bytes *values, size_t len) {
  static sl_bytes too_long = {(uint8_t *)"too long", 8};
  if (world_test.refusal == SHARDLOOM_SHARD_STORE_STORE_ERROR_TOO_LARGE) return (world_said){WORLD_TOO_LARGE, &too_long, 1};
  if (world_test.refusal == SHARDLOOM_SHARD_STORE_STORE_ERROR_QUOTA_EXCEEDED) return (world_said){.tag = WORLD_QUOTA_EXCEEDED};
  if (world_test.refusal >= 0) return (world_said){.tag = WORLD_CLOSED};
  if (world_test.is_in_call) return world_ask(word, values, len);
  WORLD_ASK("begin", world_test.key, sl_c(""));
  world_said said = world_ask(word, values, len);
  world_end_call("done");
  return said;
}
#define WORLD_WRITE(word, ...) world_write(word, WORLD_VALUES(__VA_ARGS__))

// Whether a write was taken. If not, it makes the error of an import from the tags that its interface has.
#define WORLD_TAKEN(said, error, tags, invalid, refused) \
  world_taken(said, (uint8_t[]){0, tags##invalid, tags##refused, tags##TOO_LARGE, tags##QUOTA_EXCEEDED, tags##CLOSED}, \
              &error->tag, &error->val.too_large)

static inline bool world_taken(world_said said, const uint8_t tags[], uint8_t *tag, sl_text *why) {
  if (said.tag == WORLD_OK) return true;
  *tag = tags[said.tag];
  if (said.tag <= WORLD_TOO_LARGE) *why = world_text(world_copy(said.values[0]));
  return false;
}

static inline bool world_stored(world_said said, shardloom_shard_store_store_error_t *error) {
  return WORLD_TAKEN(said, error, SHARDLOOM_SHARD_STORE_STORE_ERROR_, TOO_LARGE, TOO_LARGE);
}

static inline bool world_timed(world_said said, shardloom_shard_timers_timer_error_t *error) {
  if (said.tag == WORLD_OK) world_note_timed_key();
  return WORLD_TAKEN(said, error, SHARDLOOM_SHARD_TIMERS_TIMER_ERROR_, INVALID, INVALID);
}

// State

bool shardloom_shard_store_get(sl_bytes *key, sl_bytes *value) {
  sl_bytes found = WORLD_ASK("get", WORLD_NONE, *key).values[0];
  if (found.ptr) *value = world_copy(found);
  return found.ptr != NULL;
}

bool shardloom_shard_store_set(sl_bytes *key, sl_bytes *value, shardloom_shard_store_store_error_t *error) {
  return world_stored(WORLD_WRITE("set", WORLD_NONE, *key, *value), error);
}

bool shardloom_shard_expiry_set(sl_text *bucket, sl_bytes *key, sl_bytes *value, uint64_t after, shardloom_shard_store_store_error_t *error) {
  return world_stored(WORLD_WRITE("set-for", world_maybe(bucket), *key, *value, world_decimal(after)), error);
}

bool shardloom_shard_store_delete(sl_bytes *key, shardloom_shard_store_store_error_t *error) {
  return world_stored(WORLD_WRITE("delete", WORLD_NONE, *key), error);
}

bool shardloom_shard_erasure_erase(shardloom_shard_store_store_error_t *error) {
  return world_stored(world_write("erase", NULL, 0), error);
}

static inline sl_rows world_page(world_said said) {
  sl_rows page = {.len = said.len / 2};
  page.ptr = page.len ? sl_alloc(page.len * sizeof *page.ptr) : NULL;
  for (size_t at = 0; at < page.len; at++) {
    page.ptr[at].f0 = world_copy(said.values[2 * at]);
    page.ptr[at].f1 = world_copy(said.values[2 * at + 1]);
  }
  return page;
}

void shardloom_shard_store_scan(sl_bytes *start, sl_bytes *end, uint32_t limit, sl_rows *page) {
  *page = world_page(WORLD_ASK("scan", *start, end ? *end : WORLD_NONE, world_decimal(limit)));
}

bool shardloom_shard_ranges_scan(sl_text *bucket, sl_bytes *start, sl_bytes *end, uint32_t limit, bool reverse, sl_rows *page, sl_text *error) {
  world_said said = WORLD_ASK("scan-range", world_maybe(bucket), *start, end ? *end : WORLD_NONE, world_decimal(limit), sl_c(reverse ? "true" : "false"));
  if (said.tag == WORLD_OK) *page = world_page(said);
  else *error = world_text(world_copy(said.values[0]));
  return said.tag == WORLD_OK;
}

// Timers and messages

bool shardloom_shard_timers_set(sl_text *name, shardloom_shard_timers_due_t *due, sl_text *method, sl_bytes *body,
                                shardloom_shard_timers_timer_error_t *error) {
  bool at = due->tag == SHARDLOOM_SHARD_TIMERS_DUE_AT, every = due->tag == SHARDLOOM_SHARD_TIMERS_DUE_EVERY;
  sl_bytes kind = sl_c(at ? "at" : every ? "every" : "after"), ms = world_decimal(at ? due->val.at : every ? due->val.every : due->val.after);
  return world_timed(WORLD_WRITE("set-timer", sl_view(*name), kind, ms, sl_view(*method), *body), error);
}

bool shardloom_shard_calendar_repeat(sl_text *name, shardloom_shard_calendar_dates_t *dates, sl_text *method, sl_bytes *body,
                                     shardloom_shard_calendar_timer_error_t *error) {
  sl_bytes every = sl_view(dates->every), first = sl_view(dates->first), zone = sl_view(dates->zone);
  return world_timed(WORLD_WRITE("repeat-timer", sl_view(*name), every, first, zone, sl_view(*method), *body), error);
}

bool shardloom_shard_timers_cancel(sl_text *name, bool *found, shardloom_shard_timers_timer_error_t *error) {
  *found = false;
  // Without such a timer there is no write for the test to refuse.
  if (world_test.refusal >= 0 && !world_find_timer(world_test.key, sl_view(*name))) return true;
  world_said said = WORLD_WRITE("cancel-timer", sl_view(*name));
  *found = said.tag == WORLD_OK && sl_equal(said.values[0], sl_c("true"));
  return world_timed(said, error);
}

void shardloom_shard_timers_list(sl_text *after, uint32_t limit, shardloom_shard_timers_list_timer_t *page) {
  world_said said = WORLD_ASK("timers", WORLD_NONE, world_maybe(after), world_decimal(limit));
  page->len = said.len / 5;
  page->ptr = page->len ? sl_alloc(page->len * sizeof *page->ptr) : NULL;
  for (size_t at = 0; at < page->len; at++) {
    sl_timer timer = world_read_timer(&said.values[5 * at]);
    page->ptr[at] = (sl_timer){world_copy_text(timer.name), timer.due_at, timer.every, world_copy_text(timer.method), world_copy(timer.body)};
  }
}

bool shardloom_shard_messages_send(sl_text *workload, sl_text *key, sl_text *method, sl_bytes *body,
                                   shardloom_shard_messages_message_error_t *error) {
  world_said said = WORLD_WRITE("send", world_maybe(workload), sl_view(*key), sl_view(*method), *body);
  return WORLD_TAKEN(said, error, SHARDLOOM_SHARD_MESSAGES_MESSAGE_ERROR_, INVALID, REFUSED);
}

// The feed

static inline bool world_is_told(world_said said, shardloom_shard_feed_feed_error_t *error) {
  if (said.tag == WORLD_OK) return true;
  error->tag = said.tag == WORLD_INVALID     ? SHARDLOOM_SHARD_FEED_FEED_ERROR_INVALID
               : said.tag == WORLD_TOO_LARGE ? SHARDLOOM_SHARD_FEED_FEED_ERROR_TOO_LARGE
                                             : SHARDLOOM_SHARD_FEED_FEED_ERROR_REFUSED;
  error->val.invalid = world_text(world_copy(said.values[0]));
  return false;
}

bool shardloom_shard_feed_publish(sl_text *topic, sl_text *data, shardloom_shard_feed_feed_error_t *error) {
  return world_is_told(WORLD_ASK("publish", sl_view(*topic), sl_view(*data)), error);
}

bool shardloom_shard_feed_hint(sl_text *topic, sl_text *data, shardloom_shard_feed_feed_error_t *error) {
  return world_is_told(WORLD_ASK("hint", sl_view(*topic), sl_view(*data)), error);
}

bool shardloom_shard_binary_feed_publish(sl_text *topic, sl_bytes *data, shardloom_shard_binary_feed_feed_error_t *error) {
  return world_is_told(WORLD_ASK("publish-binary", sl_view(*topic), *data), error);
}

bool shardloom_shard_binary_feed_hint(sl_text *topic, sl_bytes *data, shardloom_shard_binary_feed_feed_error_t *error) {
  return world_is_told(WORLD_ASK("hint-binary", sl_view(*topic), *data), error);
}

bool shardloom_shard_feed_recheck(sl_text *topic, shardloom_shard_feed_feed_error_t *error) {
  return world_is_told(WORLD_ASK("recheck", sl_view(*topic)), error);
}

// Settings, log and place

bool wasi_config_store_get(sl_text *key, sl_option_text *found, wasi_config_store_error_t *error) {
  *error = (wasi_config_store_error_t){0};
  world_said project = world_project();
  sl_bytes value = {NULL, 0};
  for (size_t at = 1; at + 1 < project.len; at += 2) {
    if (sl_equal(sl_view(*key), project.values[at])) value = project.values[at + 1];
  }
  for (size_t at = 0; at < WORLD_SETTINGS_MAX && world_test.settings[at].key; at++) {
    if (sl_is(*key, world_test.settings[at].key)) value = sl_c(world_test.settings[at].value);
  }
  *found = (sl_option_text){value.ptr != NULL, world_text(world_copy(value))};
  return true;
}

void wasi_logging_logging_log(wasi_logging_logging_level_t level, sl_text *context, sl_text *message) {
  (void)level;
  CHECK(sl_is_utf8(sl_view(*context)) && sl_is_utf8(sl_view(*message)));
  world_test.logged++;
}

void shardloom_shard_shard_info_current(shardloom_shard_shard_info_place_t *place) {
  *place = (shardloom_shard_shard_info_place_t){.shard = 7, .shard_count = 1024, .epoch = 3, .version = 1};
  shard_handler_string_dup(&place->node, "00000000000000aa");
  place->workload = world_text(world_copy(world_project().values[0]));
}

#endif
