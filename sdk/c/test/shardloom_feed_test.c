// Tests of what a handler tells its followers, on the machine that builds: `./test.sh`.

#include "shardloom.h"

// Hints, publishes and rechecks with the method as the topic. Then it fails, if the body says so.
static bool answer(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_bytes topic = sl_view(request->method);
  if (sl_is(request->key, "binary")) {
    return sl_hint_binary(topic, sl_c(""), failure) && sl_publish_binary(topic, request->body, failure) && sl_reply_empty(reply);
  }
  if (!sl_hint(topic, sl_c("soon"), failure) || !sl_publish(topic, request->body, failure) || !sl_recheck(topic, failure)) return false;
  return sl_equal(request->body, sl_c("fail")) ? sl_conflict(failure, "as asked") : sl_reply_empty(reply);
}

SL_SERVE(answer)

#include "shardloom_world.h"

static bool is_told(world_telling told, const char *key, const char *kind, const char *data) {
  return sl_is(told.key, key) && sl_is(told.kind, kind) && sl_is(told.topic, "moved") && sl_is(told.data, data);
}

static void a_test_reads_once_what_was_told_and_of_a_refused_call_only_hints(void) {
  REPLIES("b7", "moved", "e4", "");
  REFUSES("b8", "moved", "fail", SL_CONFLICT);
  world_tellings told = world_told();
  CHECK(told.len == 4 && is_told(told.ptr[0], "b7", "hint", "soon") && is_told(told.ptr[1], "b7", "event", "e4"));
  CHECK(is_told(told.ptr[2], "b7", "recheck", "") && is_told(told.ptr[3], "b8", "hint", "soon"));
  CHECK(world_told().len == 0);
}

static void what_is_not_told_is_a_refusal(void) {
  static char large[5 << 20];
  memset(large, 'x', sizeof large - 1);
  REFUSES("b7", "a,b", "", SL_FAILED);
  REFUSES("b7", "moved", large, SL_INVALID);
  REFUSES("b7", "moved", "\xff", SL_INVALID);
  sl_reply reply;
  sl_failure failure;
  CHECK(!world_question("b7", "moved", "", &reply, &failure) && failure.tag == SL_FAILED);
  shard_handler_string_free(&failure.val.failed);
}

static void binary_events_keep_their_bytes(void) {
  REPLIES("binary", "moved", "\xff", "");
  world_tellings told = world_told();
  CHECK(told.len == 2 && is_told(told.ptr[0], "binary", "binary-hint", "") && is_told(told.ptr[1], "binary", "binary-event", "\xff"));
  REFUSES("binary", "a,b", "", SL_FAILED);
}

static bool has_param(const sl_request *request, const char *name, const char *expected) {
  sl_bytes value;
  if (!sl_param(request, name, &value)) return !expected;
  bool is_expected = expected && sl_equal(value, sl_c(expected));
  sl_free(&value);
  return is_expected;
}

static void frame_type_and_url_parameters(void) {
  sl_reply holder;
  sl_reply_empty(&holder);
  sl_reply_header(&holder, "shardloom-frame", "binary");
  sl_reply_header(&holder, "shardloom-params", "a+b=%C3%BC%26&a+b=2&empty&bad=%");
  sl_request request = {.headers = holder.headers}, plain = {0};
  CHECK(sl_frame_of(&request) == SL_FRAME_BINARY && sl_frame_of(&plain) == SL_FRAME_NONE);
  CHECK(has_param(&request, "a b", "\u00fc&") && has_param(&request, "empty", ""));
  CHECK(has_param(&request, "bad", NULL) && has_param(&request, "a", NULL) && has_param(&plain, "a", NULL));
  world_free_reply(&holder);
}

int main(void) {
  binary_events_keep_their_bytes();
  frame_type_and_url_parameters();
  a_test_reads_once_what_was_told_and_of_a_refused_call_only_hints();
  what_is_not_told_is_a_refusal();
  return world_end();
}
