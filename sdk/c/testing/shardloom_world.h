// The host for tests of handlers on the machine that builds: include it and the handler's source, and run that with `test.sh`. It
// stands for the bindings, so it is included once, in the file with `main`. The state is in `shardloom test-host`, a child process with
// the rules of a cluster.

#ifndef SHARDLOOM_WORLD_H
#define SHARDLOOM_WORLD_H

#include "shardloom.h"

#include <stdio.h>

#include "shardloom_lines.h"

// Settings that a test can have beside the project's.
#define WORLD_SETTINGS_MAX 16
// Other workloads that a test can answer for.
#define WORLD_OTHERS_MAX 16
// The name of the workload that is tested, outside of a project.
#define WORLD_WORKLOAD "test"
// What a test's clock shows at first: the beginning of 2030.
#define WORLD_BEGIN_MS 1893456000000u

// Answers for the objects of another workload: true with an answer that it hands out, or false with an error, as by `world_no_answer`.
typedef bool world_answerer(sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *answer, sl_ask_error *error);

// Tests know it as `world`.
static struct world_test {
  // The values that the last call's key sees, in order.
  struct world_row {
    sl_bytes key;
    sl_bytes value;
  } *rows;
  size_t rows_len;
  struct {
    const char *key;
    const char *value;
  } settings[WORLD_SETTINGS_MAX];
  struct {
    const char *workload;
    world_answerer *answerer;
  } others[WORLD_OTHERS_MAX];
  // The key of the call under way, or of the last one.
  sl_bytes key;
  bool is_in_call;
  // Which refusal of the store writes meet, those of timers and messages among them, such as
  // SHARDLOOM_SHARD_STORE_STORE_ERROR_CLOSED; none below 0.
  int refusal;
  // How many lines were logged.
  size_t logged;
  size_t checks;
} world_test = {.refusal = -1};

// Ends the test where a condition does not hold.
#define CHECK(condition) world_check(condition, #condition, __FILE__, __LINE__)

static inline void world_check(bool right, const char *what, const char *file, int line) {
  world_test.checks++;
  if (right) return;
  fprintf(stderr, "%s:%d: check failed: %s\n", file, line, what);
  exit(1);
}

#include "shardloom_views.h"
#include "shardloom_imports.h"
#include "shardloom_http_mocks.h"
#include "shardloom_sql_imports.h"

// Forgets all rows, timers, messages and the test's settings and answers, and sets the clock back.
static inline void world_reset(void) {
  while (world_timed_keys_len > 0) sl_free(&world_timed_keys[--world_timed_keys_len]);
  sl_free(&world_test.key);
  world_reset_http();
#ifdef SHARDLOOM_SQL_IMPORTS_H
  sl_sql_current_database = (sl_database){0};
#endif
  world_memory.lasting = 0;
  world_forget();
  world_project();
  world_test = (struct world_test){.refusal = -1, .checks = world_test.checks};
  world_fresh = (struct world_fresh){0};
}

// Sets a setting of the deployment, in place of the project's; both texts must stay.
static inline void world_set_config(const char *key, const char *value) {
  for (size_t at = 0; at < WORLD_SETTINGS_MAX; at++) {
    if (world_test.settings[at].key && strcmp(world_test.settings[at].key, key) != 0) continue;
    world_test.settings[at].key = key;
    world_test.settings[at].value = value;
    return;
  }
  CHECK(!"too many settings");
}

// Calls

// Has the handler carry out a call that has begun. What it has changed is kept only if it replies.
static inline bool world_turn(sl_request *request, sl_reply *reply, sl_failure *failure) {
  world_forget();
  world_fresh = (struct world_fresh){0};
  sl_free(&world_test.key);
  world_test.key = world_copy(sl_view(request->key));
  world_test.is_in_call = true;
  bool replied = exports_shardloom_shard_handler_handle(request, reply, failure);
  world_test.is_in_call = false;
  world_end_call(replied ? "done" : "refused");
  return replied;
}

// Makes one call of the handler, and takes the request over.
static inline bool world_run(sl_request *request, sl_reply *reply, sl_failure *failure) {
  WORLD_ASK("begin", sl_view(request->key), sl_view(request->method));
  return world_turn(request, reply, failure);
}

// A request of key, method and body, with a header that says who calls where there is one.
static inline sl_request world_request(sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes from) {
  sl_request request = {.key = world_text(world_copy(key)), .method = world_text(world_copy(method)), .body = world_copy(body)};
  if (from.len == 0) return request;
  request.headers.ptr = sl_alloc(sizeof *request.headers.ptr);
  request.headers.len = 1;
  shard_handler_string_dup(&request.headers.ptr->f0, "shardloom-from");
  request.headers.ptr->f1 = world_text(world_copy(from));
  return request;
}

static inline bool world_call(const char *key, const char *method, const char *body, sl_reply *reply, sl_failure *failure) {
  sl_request request = world_request(sl_c(key), sl_c(method), sl_c(body), sl_c(""));
  return world_run(&request, reply, failure);
}

// Makes the call of a timer ahead of its date. The timer stays as it is.
static inline bool world_fire(const world_timer *due, sl_reply *reply, sl_failure *failure) {
  sl_buffer from = {0};
  sl_append_c(&from, "timer ");
  sl_append(&from, due->timer.name.ptr, due->timer.name.len);
  sl_request request = world_request(due->key, sl_view(due->timer.method), due->timer.body, (sl_bytes){world_keep(from.ptr), from.len});
  return world_run(&request, reply, failure);
}

static inline void world_free_reply(sl_reply *reply) {
  shard_handler_list_tuple2_string_string_free(&reply->headers);
  sl_free(&reply->body);
}

// Makes one call of the handler, which should reply with this text.
#define REPLIES(key, method, body, wanted) world_replies(__FILE__, __LINE__, key, method, body, wanted)

static inline void world_replies(const char *file, int line, const char *key, const char *method, const char *body,
                                 const char *wanted) {
  sl_reply reply;
  sl_failure failure;
  bool replied = world_call(key, method, body, &reply, &failure);
  if (!replied) fprintf(stderr, "%.*s\n", (int)failure.val.failed.len, (const char *)failure.val.failed.ptr);
  world_check(replied, "expected the call to succeed", file, line);
  bool right = sl_equal(reply.body, sl_c(wanted));
  if (!right) fprintf(stderr, "%.*s\n", (int)reply.body.len, (const char *)reply.body.ptr);
  world_check(right, wanted, file, line);
  world_free_reply(&reply);
}

// Makes one call of the handler, which should refuse. Its writes, timers and messages are taken back.
#define REFUSES(key, method, body, tag) world_refuses(__FILE__, __LINE__, key, method, body, tag)

static inline void world_refuses(const char *file, int line, const char *key, const char *method, const char *body,
                                 enum sl_failure_tag tag) {
  sl_reply reply;
  sl_failure failure;
  world_check(!world_call(key, method, body, &reply, &failure), "expected the call to fail", file, line);
  world_check(failure.tag == tag, "expected a different kind of failure", file, line);
  shard_handler_string_free(&failure.val.failed);
}

// How the calls of timers or messages have ended.
typedef struct {
  size_t replied;
  size_t refused;
} world_runs;

// Carries out the call that `next-timer` or `next-message` has begun, and counts it; false where there is none.
static inline bool world_carry_out(world_said call, world_runs *runs) {
  if (call.len == 0) return false;
  sl_request request = world_request(call.values[0], call.values[1], call.values[2], call.values[3]);
  sl_reply reply;
  sl_failure failure;
  bool replied = world_turn(&request, &reply, &failure);
  if (replied) world_free_reply(&reply);
  else shard_handler_string_free(&failure.val.failed);
  ++*(replied ? &runs->replied : &runs->refused);
  return true;
}

// Lets time pass: values are gone whose time is over, and the handler is called for each timer that becomes due meanwhile, in their
// order. One whose call is refused is set aside, unless it runs again and again.
static inline world_runs world_advance(uint64_t ms) {
  uint64_t now_ms = world_number(world_ask("now", NULL, 0).values[0]), until_ms = ms > UINT64_MAX - now_ms ? UINT64_MAX : now_ms + ms;
  world_runs runs = {0};
  while (world_carry_out(WORLD_ASK("next-timer", world_decimal(until_ms)), &runs)) continue;
  world_fresh = (struct world_fresh){0};
  return runs;
}

// Calls the handler for each message that was sent to a key of this workload, in their order, and for those that these calls send in
// turn. One whose call is refused does not come again. Those for other workloads stay where `world_message_at` shows them.
static inline world_runs world_deliver(void) {
  world_runs runs = {0};
  while (world_carry_out(world_ask("next-message", NULL, 0), &runs)) continue;
  return runs;
}

#include "shardloom_asking.h"

// The last line of a test.
static inline int world_end(void) {
  world_reset();
  printf("%zu passed, 0 failed\n", world_test.checks);
  return 0;
}

#endif
