// The conformance guest in C; ../../CONFORMANCE.md says what each method does.

#include "shardloom.h"
#include "sql_methods.h"

typedef bool answer(sl_request *request, sl_reply *reply, sl_failure *failure);

// Refuses a body that should be text and is not.
static bool is_text(const sl_request *request, sl_failure *failure) {
  return sl_is_utf8(request->body) || sl_invalid(failure, "the body must be UTF-8");
}

static bool decimal(const sl_request *request, uint64_t *number, sl_failure *failure) {
  return sl_decimal(request->body, 999999999, number) || sl_invalid(failure, "the body must be a decimal below 10^9");
}

static bool echo(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)failure;
  reply->headers = request->headers;
  reply->body = request->body;
  memset(&request->headers, 0, sizeof request->headers);
  memset(&request->body, 0, sizeof request->body);
  return true;
}

static bool put(sl_request *request, sl_reply *reply, sl_failure *failure) {
  return sl_set(sl_view(request->key), request->body, failure) && sl_reply_empty(reply);
}

static bool get(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_bytes value;
  if (!sl_get(sl_view(request->key), &value)) return sl_not_found(failure, "nothing is kept under this key");
  return sl_reply_take(reply, value);
}

static bool delete(sl_request *request, sl_reply *reply, sl_failure *failure) {
  return sl_delete(sl_view(request->key), failure) && sl_reply_empty(reply);
}

static bool scan(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_buffer json = {0};
  sl_append_c(&json, "[");
  sl_scan scan = sl_scan_prefix(request->body);
  bool text = true;
  for (sl_bytes key, value; text && sl_next(&scan, &key, &value);) {
    if (json.len > 1) sl_append_c(&json, ",");
    sl_append_json(&json, key);
    text = sl_is_utf8(key);
  }
  sl_scan_end(&scan);
  if (!text) {
    free(json.ptr);
    return sl_failed(failure, "a key of the state is not text");
  }
  sl_append_c(&json, "]");
  return sl_reply_take_json(reply, json);
}

static bool last(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)failure;
  sl_buffer values = {0};
  sl_scan scan = sl_limit(sl_reverse(sl_scan_prefix(request->body)), 3);
  for (sl_bytes key, value; sl_next(&scan, &key, &value);) sl_append(&values, value.ptr, value.len);
  sl_scan_end(&scan);
  return sl_reply_take_text(reply, values);
}

static bool rollback(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  return sl_set(sl_view(request->key), request->body, failure) && sl_failed(failure, "rolled back");
}

static bool refuse(const sl_request *request, enum sl_failure_tag tag, sl_failure *failure) {
  return is_text(request, failure) && sl_refuse(failure, tag, request->body);
}

static bool invalid(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  return refuse(request, SL_INVALID, failure);
}

static bool not_found(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  return refuse(request, SL_NOT_FOUND, failure);
}

static bool conflict(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  return refuse(request, SL_CONFLICT, failure);
}

static bool failed(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  return refuse(request, SL_FAILED, failure);
}

static bool large(sl_request *request, sl_reply *reply, sl_failure *failure) {
  uint64_t len;
  if (!decimal(request, &len, failure)) return false;
  if (len == 0) return sl_reply_empty(reply);
  return sl_reply_take(reply, (sl_bytes){memset(sl_alloc((size_t)len), 'x', (size_t)len), (size_t)len});
}

static bool place(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  (void)failure;
  shardloom_shard_shard_info_place_t place;
  shardloom_shard_shard_info_current(&place);
  sl_buffer json = {0};
  sl_append_c(&json, "{\"shard\":");
  sl_append_decimal(&json, place.shard);
  sl_append_c(&json, ",\"shard_count\":");
  sl_append_decimal(&json, place.shard_count);
  sl_append_c(&json, ",\"epoch\":");
  sl_append_decimal(&json, place.epoch);
  sl_append_c(&json, ",\"node\":");
  sl_append_json(&json, sl_view(place.node));
  sl_append_c(&json, ",\"workload\":");
  sl_append_json(&json, sl_view(place.workload));
  sl_append_c(&json, ",\"version\":");
  sl_append_decimal(&json, place.version);
  sl_append_c(&json, "}");
  shardloom_shard_shard_info_place_free(&place);
  return sl_reply_take_json(reply, json);
}

static bool config(sl_request *request, sl_reply *reply, sl_failure *failure) {
  if (!is_text(request, failure)) return false;
  sl_bytes value;
  if (!sl_config(request->body, &value)) return sl_not_found(failure, "there is no such setting");
  return sl_reply_take_text(reply, (sl_buffer){value.ptr, value.len, value.len});
}

static bool later(sl_request *request, sl_reply *reply, sl_failure *failure) {
  uint64_t ms;
  return decimal(request, &ms, failure) && sl_timer_after(sl_c("later"), ms, sl_c("put"), sl_c("fired"), failure) &&
         sl_reply_empty(reply);
}

static bool repeat(sl_request *request, sl_reply *reply, sl_failure *failure) {
  return is_text(request, failure) &&
         sl_timer_repeat(sl_c("later"), sl_c("1 second"), sl_c("00:00"), request->body, sl_c("put"), sl_c("fired"), failure) &&
         sl_reply_empty(reply);
}

static bool timers(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  (void)failure;
  sl_buffer json = {0};
  sl_append_c(&json, "[");
  sl_timers timers = {0};
  for (sl_timer timer; sl_next_timer(&timers, &timer);) {
    if (json.len > 1) sl_append_c(&json, ",");
    sl_append_json(&json, sl_view(timer.name));
  }
  sl_timers_end(&timers);
  sl_append_c(&json, "]");
  return sl_reply_take_json(reply, json);
}

static bool erase(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  return sl_erase(failure) && sl_reply_empty(reply);
}

static bool cancel(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  bool found;
  return sl_timer_cancel(sl_c("later"), &found, failure) && sl_reply_text(reply, found ? "true" : "false");
}

static bool send(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_buffer key = {0};
  sl_append(&key, request->key.ptr, request->key.len);
  sl_append_c(&key, "-sent");
  bool sent = sl_message_send(sl_view_buffer(&key), sl_c("put"), request->body, failure);
  free(key.ptr);
  return sent && sl_reply_empty(reply);
}

static bool ask(sl_request *request, sl_reply *reply, sl_failure *failure) {
  if (!is_text(request, failure)) return false;
  sl_bytes value;
  sl_ask_error error;
  return sl_ask(request->body, sl_c("get"), sl_c(""), &value, &error) ? sl_reply_take(reply, value) : sl_take_no_answer(failure, &error);
}

static bool view(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)failure;
  sl_bytes value;
  if (sl_get(sl_view(request->key), &value)) sl_reply_take(reply, value);
  else sl_reply_empty(reply);
  sl_reply_header(reply, "shardloom-feed", "*");
  return true;
}

static bool publish(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_bytes data = request->body;
  return is_text(request, failure) && sl_hint(sl_c("soon"), data, failure) && sl_set(sl_view(request->key), data, failure) &&
         sl_publish(sl_c("put"), data, failure) && sl_recheck(sl_c("*"), failure) && sl_reply_empty(reply);
}

static bool publish_binary(sl_request *request, sl_reply *reply, sl_failure *failure) {
  return sl_hint_binary(sl_c("soon"), request->body, failure) && sl_publish_binary(sl_c("put"), request->body, failure) &&
         sl_reply_empty(reply);
}

static bool describe_socket(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)failure;
  static const char *const frames[] = {[SL_FRAME_NONE] = "none ", [SL_FRAME_TEXT] = "text ", [SL_FRAME_BINARY] = "binary "};
  sl_buffer text = {0};
  sl_append_c(&text, frames[sl_frame_of(request)]);
  sl_bytes name;
  if (sl_param(request, "name", &name)) {
    sl_append(&text, name.ptr, name.len);
    sl_free(&name);
  }
  sl_reply_take(reply, sl_view_buffer(&text));
  sl_reply_header(reply, "shardloom-feed", "*");
  return true;
}

// Sends each chunk as an ephemeral event, stores the whole body under `KEY/after`, and appends it to `text`.
static bool relay_body(sl_request *request, sl_fetch_response *response, sl_buffer *text, sl_failure *failure) {
  sl_buffer body = {0}, key = {0};
  bool is_ok = true;
  for (sl_bytes chunk; is_ok && sl_fetch_next(response, &chunk, failure);) {
    sl_append(&body, chunk.ptr, chunk.len);
    is_ok = sl_hint_binary(sl_c("chunk"), chunk, failure);
  }
  sl_append(&key, request->key.ptr, request->key.len);
  sl_append_c(&key, "/after");
  is_ok = is_ok && !response->error && sl_set(sl_view_buffer(&key), sl_view_buffer(&body), failure);
  sl_append(text, body.ptr, body.len);
  free(key.ptr);
  free(body.ptr);
  return is_ok;
}

static bool reject_status(uint16_t status, sl_failure *failure) {
  sl_buffer text = {0};
  sl_append_c(&text, "status ");
  sl_append_decimal(&text, status);
  sl_refuse(failure, SL_FAILED, sl_view_buffer(&text));
  free(text.ptr);
  return false;
}

static bool fetch(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_fetch_header header = {"x-mine", sl_c("sent")};
  sl_fetch_request outgoing = {.method = "POST", .url = request->body, .headers = &header, .headers_len = 1, .body = sl_c("ping")};
  sl_fetch_response response;
  if (!sl_set(sl_view(request->key), sl_c("before"), failure) || !sl_fetch(&outgoing, &response, failure)) return false;
  sl_bytes value;
  sl_buffer text = {0};
  if (sl_find_header(response.headers, "x-theirs", &value)) sl_append(&text, value.ptr, value.len);
  sl_append_c(&text, " ");
  bool is_ok = relay_body(request, &response, &text, failure) && (response.status == 200 || reject_status(response.status, failure));
  sl_fetch_end(&response);
  if (!is_ok) free(text.ptr);
  return is_ok && sl_reply_take(reply, sl_view_buffer(&text));
}

static bool sleep_for(sl_request *request, sl_reply *reply, sl_failure *failure) {
  uint64_t ms;
  if (!decimal(request, &ms, failure)) return false;
  sl_sleep(ms);
  return sl_reply_empty(reply);
}

static bool run_sql(sql_method *method, sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_buffer text = {0};
  if (method(request->body, &text, failure)) return sl_reply_take_text(reply, text);
  free(text.ptr);
  return false;
}

static bool sql(sl_request *request, sl_reply *reply, sl_failure *failure) { return run_sql(first_text, request, reply, failure); }
static bool sql_copy(sl_request *request, sl_reply *reply, sl_failure *failure) { return run_sql(copy_row, request, reply, failure); }
static bool sql_insert(sl_request *request, sl_reply *reply, sl_failure *failure) { return run_sql(insert_item, request, reply, failure); }

static bool sql_rollback(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_buffer text = {0};
  if (insert_item(request->body, &text, failure)) sl_failed(failure, "rolled back");
  (void)reply;
  free(text.ptr);
  return false;
}

static bool log_body(sl_request *request, sl_reply *reply, sl_failure *failure) {
  if (!is_text(request, failure)) return false;
  sl_log(WASI_LOGGING_LOGGING_LEVEL_INFO, "conformance", request->body);
  return sl_reply_empty(reply);
}

static bool trap(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  (void)reply;
  (void)failure;
  __builtin_trap();
}

static bool spin(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)request;
  (void)reply;
  (void)failure;
  for (volatile bool on = true; on;) {
  }
  return false;
}

static bool alloc(sl_request *request, sl_reply *reply, sl_failure *failure) {
  (void)reply;
  uint64_t len;
  if (!decimal(request, &len, failure)) return false;
  // sl_alloc traps once there is no more; the write keeps the compiler from leaving it all out.
  for (;;) *(volatile uint8_t *)sl_alloc((size_t)len) = 1;
}

static const struct {
  const char *name;
  answer *answer;
} methods[] = {
    {"echo", echo},       {"put", put},         {"get", get},         {"delete", delete}, {"scan", scan},
    {"rollback", rollback}, {"invalid", invalid}, {"not-found", not_found}, {"conflict", conflict}, {"failed", failed},
    {"large", large},     {"place", place},     {"config", config},   {"later", later},   {"repeat", repeat},
    {"timers", timers},   {"cancel", cancel},   {"send", send},       {"log", log_body},  {"trap", trap},
    {"spin", spin},       {"alloc", alloc},     {"erase", erase},     {"ask", ask},       {"view", view},
    {"publish", publish}, {"publish-binary", publish_binary}, {"socket", describe_socket}, {"fetch", fetch}, {"sleep", sleep_for},
    {"last", last},       {"sql", sql},         {"sql-copy", sql_copy}, {"sql-insert", sql_insert}, {"sql-rollback", sql_rollback},
};

static bool answer_by_method(sl_request *request, sl_reply *reply, sl_failure *failure) {
  for (size_t at = 0; at < sizeof methods / sizeof *methods; at++) {
    if (sl_is(request->method, methods[at].name)) return methods[at].answer(request, reply, failure);
  }
  return sl_no_method(failure, request->method,
                      "echo, put, get, delete, scan, last, rollback, invalid, not-found, conflict, failed, large, place, config, "
                      "later, repeat, timers, cancel, erase, send, ask, view, publish, publish-binary, socket, fetch, sleep, "
                      "sql, sql-copy, sql-insert, sql-rollback, log, trap, spin, alloc");
}

SL_SERVE(answer_by_method)
