// The conformance guest of wasi:http in C; ../../CONFORMANCE.md says what each method does.

#include "shardloom_http.h"
#include "sql_methods.h"

// What a method works with; `key` is the first part of the path.
typedef struct {
  sl_request *request;
  sl_response *response;
  sl_bucket kept;
  sl_bytes key;
} call;

static bool is_text(const call *call) {
  if (sl_is_utf8(call->request->body)) return true;
  sl_respond(call->response, 400, "the body must be UTF-8");
  return false;
}

static bool decimal(const call *call, uint64_t *number) {
  if (sl_decimal(call->request->body, 999999999, number)) return true;
  sl_respond(call->response, 400, "the body must be a decimal below 10^9");
  return false;
}

static void echo(call *call) {
  for (size_t at = 0; at < call->request->headers.len; at++) {
    sl_text name = call->request->headers.ptr[at].f0;
    sl_bytes value;
    memcpy(&value, &call->request->headers.ptr[at].f1, sizeof value);
    if (name.len < 2 || memcmp(name.ptr, "x-", 2) != 0) continue;
    char text[64] = {0};
    memcpy(text, name.ptr, name.len < sizeof text ? name.len : sizeof text - 1);
    sl_header(call->response, text, value);
  }
  sl_respond_take(call->response, 200, "application/octet-stream", sl_copy(call->request->body.ptr, call->request->body.len));
}

static void put(call *call) { sl_set(call->kept, call->key, call->request->body, call->response); }

static void get(call *call) {
  bool found;
  sl_bytes value;
  if (!sl_get(call->kept, call->key, &found, &value, call->response)) return;
  if (found) sl_respond_take(call->response, 200, "application/octet-stream", value);
  else sl_respond(call->response, 404, "nothing is kept under this key");
}

static void delete(call *call) { sl_delete(call->kept, call->key, call->response); }

static void scan(call *call) {
  sl_bytes prefix = call->request->body, key;
  if (!is_text(call)) return;
  sl_buffer json = {0};
  sl_append_c(&json, "[");
  sl_keys keys = {.bucket = call->kept};
  while (sl_next(&keys, &key, call->response)) {
    if (key.len < prefix.len || !sl_equal((sl_bytes){key.ptr, prefix.len}, prefix)) continue;
    if (json.len > 1) sl_append_c(&json, ",");
    sl_append_json(&json, key);
  }
  sl_keys_end(&keys);
  sl_append_c(&json, "]");
  if (keys.failed) free(json.ptr);
  else sl_respond_take_json(call->response, 200, json);
}

static void last(call *call) {
  sl_buffer values = {0};
  sl_scan scan = sl_limit(sl_reverse(sl_scan_prefix(call->kept, call->request->body)), 3);
  for (sl_bytes key, value; sl_next_row(&scan, &key, &value, call->response);) sl_append(&values, value.ptr, value.len);
  if (scan.failed) free(values.ptr);
  else sl_respond_take_text(call->response, 200, values);
  sl_scan_end(&scan);
}

static void rollback(call *call) {
  if (sl_set(call->kept, call->key, call->request->body, call->response)) sl_respond(call->response, 500, "rolled back");
}

static void refuse(call *call, uint16_t status) {
  if (!is_text(call)) return;
  sl_respond_take(call->response, status, "text/plain; charset=utf-8", sl_copy(call->request->body.ptr, call->request->body.len));
}

static void invalid(call *call) { refuse(call, 400); }
static void not_found(call *call) { refuse(call, 404); }
static void conflict(call *call) { refuse(call, 409); }
static void failed(call *call) { refuse(call, 422); }

static void large(call *call) {
  uint64_t len;
  if (!decimal(call, &len)) return;
  sl_bytes body = {len ? memset(sl_alloc((size_t)len), 'x', (size_t)len) : NULL, (size_t)len};
  sl_respond_take(call->response, 200, "application/octet-stream", body);
}

static void place(call *call) {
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
  sl_respond_take_json(call->response, 200, json);
}

static void config(call *call) {
  if (!is_text(call)) return;
  sl_bytes value;
  if (sl_config(call->request->body, &value)) sl_respond_take(call->response, 200, "text/plain; charset=utf-8", value);
  else sl_respond(call->response, 404, "there is no such setting");
}

// The path of a method for a key.
static sl_buffer path_of(sl_bytes key, const char *method) {
  sl_buffer path = {0};
  sl_append_c(&path, "/");
  sl_append_encoded(&path, key);
  sl_append_c(&path, method);
  return path;
}

static void later(call *call) {
  uint64_t ms;
  if (!decimal(call, &ms)) return;
  sl_buffer put = path_of(call->key, "/put");
  sl_timer_after(sl_c("later"), ms, sl_view_buffer(&put), sl_c("fired"), call->response);
  free(put.ptr);
}

static void repeat(call *call) {
  if (!is_text(call)) return;
  sl_buffer put = path_of(call->key, "/put");
  sl_bytes zone = call->request->body;
  sl_timer_repeat(sl_c("later"), sl_c("1 second"), sl_c("00:00"), zone, sl_view_buffer(&put), sl_c("fired"), call->response);
  free(put.ptr);
}

static void timers(call *call) {
  sl_buffer json = {0};
  sl_append_c(&json, "[");
  sl_timers timers = {0};
  for (sl_timer timer; sl_next_timer(&timers, &timer);) {
    if (json.len > 1) sl_append_c(&json, ",");
    sl_append_json(&json, sl_view(timer.name));
  }
  sl_timers_end(&timers);
  sl_append_c(&json, "]");
  sl_respond_take_json(call->response, 200, json);
}

static void erase(call *call) { sl_erase(call->response); }

static void cancel(call *call) {
  bool found;
  if (sl_timer_cancel(sl_c("later"), &found, call->response)) sl_respond(call->response, 200, found ? "true" : "false");
}

static void send(call *call) {
  sl_buffer key = {0};
  sl_append(&key, call->key.ptr, call->key.len);
  sl_append_c(&key, "-sent");
  sl_buffer put = path_of(sl_view_buffer(&key), "/put");
  sl_message_send(sl_view_buffer(&key), sl_view_buffer(&put), call->request->body, call->response);
  free(put.ptr);
  free(key.ptr);
}

static void ask(call *call) {
  if (!is_text(call)) return;
  sl_bytes key = call->request->body, value;
  sl_buffer get = path_of(key, "/get");
  sl_ask_error error;
  if (sl_ask(key, sl_view_buffer(&get), sl_c(""), &value, &error)) {
    sl_respond_take(call->response, 200, "application/octet-stream", value);
  } else {
    sl_take_no_answer(call->response, &error);
    call->response->status = 422;
  }
  free(get.ptr);
}

static void view(call *call) {
  bool found;
  sl_bytes value = {NULL, 0};
  if (!sl_get(call->kept, call->key, &found, &value, call->response)) return;
  sl_respond_take(call->response, 200, "application/octet-stream", value);
  sl_header(call->response, "shardloom-feed", sl_c("*"));
}

static void publish(call *call) {
  sl_bytes data = call->request->body;
  sl_response *response = call->response;
  if (!is_text(call) || !sl_hint(sl_c("soon"), data, response) || !sl_set(call->kept, call->key, data, response)) return;
  if (sl_publish(sl_c("put"), data, response)) sl_recheck(sl_c("*"), response);
}

static bool run_sql(sql_method *method, call *call) {
  sl_buffer text = {0};
  bool is_ok = method(call->request->body, &text, call->response);
  if (is_ok) sl_respond_take_text(call->response, 200, text);
  else call->response->status = 422;
  return is_ok;
}

static void sql(call *call) { run_sql(first_text, call); }
static void sql_copy(call *call) { run_sql(copy_row, call); }
static void sql_insert(call *call) { run_sql(insert_item, call); }

static void sql_rollback(call *call) {
  if (run_sql(insert_item, call)) sl_respond(call->response, 500, "rolled back");
}

static void log_body(call *call) {
  if (is_text(call)) sl_log(WASI_LOGGING_LOGGING_LEVEL_INFO, "conformance", call->request->body);
}

static void trap(call *call) {
  (void)call;
  __builtin_trap();
}

static void spin(call *call) {
  (void)call;
  for (volatile bool on = true; on;) {
  }
}

static void alloc(call *call) {
  uint64_t len;
  if (!decimal(call, &len)) return;
  // sl_alloc traps once there is no more; the write keeps the compiler from leaving it all out.
  for (;;) *(volatile uint8_t *)sl_alloc((size_t)len) = 1;
}

static const struct {
  const char *name;
  void (*answer)(call *);
} methods[] = {
    {"echo", echo},       {"put", put},         {"get", get},         {"delete", delete}, {"scan", scan},
    {"rollback", rollback}, {"invalid", invalid}, {"not-found", not_found}, {"conflict", conflict}, {"failed", failed},
    {"large", large},     {"place", place},     {"config", config},   {"later", later},   {"repeat", repeat},
    {"timers", timers},   {"cancel", cancel},   {"send", send},       {"log", log_body},  {"trap", trap},
    {"spin", spin},       {"alloc", alloc},     {"erase", erase},     {"ask", ask},       {"view", view},
    {"publish", publish}, {"last", last},     {"sql", sql},         {"sql-copy", sql_copy}, {"sql-insert", sql_insert},
    {"sql-rollback", sql_rollback},
};

static void answer_by_method(call *call, sl_bytes method) {
  for (size_t at = 0; at < sizeof methods / sizeof *methods; at++) {
    if (sl_equal(method, sl_c(methods[at].name))) {
      methods[at].answer(call);
      return;
    }
  }
  sl_buffer text = {0};
  sl_append_c(&text, "there is no method ");
  sl_append_json(&text, method);
  sl_respond_take_text(call->response, 400, text);
}

static void answer(sl_request *request, sl_response *response) {
  call call = {.request = request, .response = response};
  sl_bytes method;
  if (!sl_segment(request, 0, &call.key)) {
    sl_respond(response, 400, "the path must be percent-encoded UTF-8");
    return;
  }
  if (sl_segment(request, 1, &method)) {
    if (sl_open("kept", &call.kept, response)) {
      answer_by_method(&call, method);
      sl_close(call.kept);
    }
    sl_free(&method);
  } else {
    sl_respond(response, 400, "the path must be percent-encoded UTF-8");
  }
  sl_free(&call.key);
}

SL_SERVE(answer)
