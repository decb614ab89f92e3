// Tests of questions, and of who answers them in `shardloom_world.h`, on the machine that builds: `./test.sh`.

#include "shardloom.h"

// The workload that `ask` asks, if it is another one, and the method.
static const char *asked_workload, *asked_method;

// Writes, asks the key that the body names, sets a timer, and replies with the answer.
static bool ask(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_bytes answer, method = sl_c(asked_method), body = sl_c("why");
  sl_ask_error error;
  if (!sl_set(sl_view(request->key), sl_c("asking"), failure)) return false;
  bool answered = asked_workload ? sl_ask_of(sl_c(asked_workload), request->body, method, body, &answer, &error)
                                 : sl_ask(request->body, method, body, &answer, &error);
  if (!answered) return sl_take_no_answer(failure, &error);
  if (sl_timer_after(sl_c("after"), 5, sl_c("get"), sl_c(""), failure)) return sl_reply_take(reply, answer);
  sl_free(&answer);
  return false;
}

static bool who(sl_request *request, sl_reply *reply) {
  sl_bytes workload, key;
  if (!sl_question_from(request, &workload, &key)) return sl_reply_text(reply, "a client");
  sl_buffer text = {0};
  sl_append_json(&text, workload);
  sl_append_json(&text, key);
  sl_append_json(&text, request->body);
  sl_free(&workload);
  sl_free(&key);
  return sl_reply_take_text(reply, text);
}

static bool answer(sl_request *request, sl_reply *reply, sl_failure *failure) {
  sl_bytes key = sl_view(request->key), value;
  uint64_t len;
  if (sl_is(request->method, "ask")) return ask(request, reply, failure);
  if (sl_is(request->method, "who")) return who(request, reply);
  if (sl_is(request->method, "put")) return sl_set(key, request->body, failure) && sl_reply_empty(reply);
  if (sl_is(request->method, "further")) {
    sl_ask_error error;
    return sl_ask(key, sl_c("get"), sl_c(""), &value, &error) ? sl_reply_take(reply, value) : sl_take_no_answer(failure, &error);
  }
  if (sl_decimal(key, 1 << 21, &len)) return sl_reply_take(reply, (sl_bytes){memset(sl_alloc(len), 'x', len), len});
  return sl_get(key, &value) ? sl_reply_take(reply, value) : sl_not_found(failure, "nothing");
}

SL_SERVE(answer)

#include "shardloom_world.h"

// Frees how a call has ended, and says whether its reply or its failure begins so.
static bool begins(bool replied, sl_reply *reply, sl_failure *failure, const char *beginning) {
  sl_bytes said = replied ? reply->body : sl_view(failure->val.failed), wanted = sl_c(beginning);
  bool right = said.len >= wanted.len && sl_equal((sl_bytes){said.ptr, wanted.len}, wanted);
  if (!right) fprintf(stderr, "%.*s\n", (int)(said.len < 200 ? said.len : 200), (const char *)said.ptr);
  if (replied) world_free_reply(reply);
  else sl_free(&said);
  return right;
}

static bool hears(const char *workload, const char *key, const char *method, const char *beginning) {
  sl_reply reply;
  sl_failure failure;
  asked_workload = workload;
  asked_method = method;
  return begins(world_call("a d/a", "ask", key, &reply, &failure), &reply, &failure, beginning);
}

static bool test_hears(const char *key, const char *method, const char *beginning) {
  sl_reply reply;
  sl_failure failure;
  return begins(world_question(key, method, "", &reply, &failure), &reply, &failure, beginning);
}

static void the_handler_answers_for_its_workload_and_the_call_goes_on(void) {
  REPLIES("a d/a", "put", "before", "");
  REPLIES("bob", "put", "kept", "");
  CHECK(hears(NULL, "bob", "get", "kept") && hears("test", "bob", "get", "kept"));
  CHECK(world_calendar.timers.len == 1 && sl_equal(world_calendar.timers.ptr[0].key, sl_c("a d/a")));
  REPLIES("a d/a", "get", "", "asking");
  REPLIES("a d/a", "put", "before", "");
  CHECK(hears(NULL, "a d/a", "get", "before"));
  CHECK(hears(NULL, "bob", "who", "\"test\"\"a d/a\"\"why\""));
  world_reset();
}

static void a_question_without_an_answer_says_why(void) {
  static char long_key[5001];
  memset(long_key, 'k', sizeof long_key - 1);
  CHECK(hears(NULL, "bob", "put", "failed: ") && hears(NULL, "bob", "get", "declined: nothing"));
  CHECK(hears(NULL, "bob", "further", "declined: refused: "));
  CHECK(hears(NULL, long_key, "get", "invalid: "));
  CHECK(hears(NULL, "\xff", "get", "invalid: workload, key and method must be UTF-8"));
  CHECK(hears(NULL, "1048576", "get", "xxx") && hears(NULL, "1048577", "get", "failed: the query reply exceeds"));
  world_reset();
}

static bool catalog(sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *price, sl_ask_error *error) {
  CHECK(sl_equal(method, sl_c("price")) && sl_equal(body, sl_c("why")));
  if (!sl_equal(key, sl_c("tea"))) return world_no_answer(error, SL_ASK_DECLINED, sl_c("not sold"));
  *price = sl_copy("3", 1);
  return true;
}

static void the_test_answers_for_other_workloads(void) {
  world_set_answers("stock", NULL);
  world_set_answers("catalog", catalog);
  CHECK(hears("catalog", "tea", "price", "3") && hears("catalog", "gold", "price", "declined: not sold"));
  world_reset();
}

static void a_test_asks_as_a_client(void) {
  REPLIES("bob", "put", "kept", "");
  CHECK(test_hears("bob", "get", "kept") && test_hears("eve", "get", "nothing"));
  CHECK(test_hears("bob", "who", "a client") && test_hears("bob", "further", "kept"));
  world_reset();
}

// What each of the three readers makes of the header.
static bool is_read(const char *header, const char *wanted) {
  sl_request request = world_request(sl_c(""), sl_c(""), sl_c(""), sl_c(header));
  sl_bytes first = {0}, second = {0};
  sl_buffer text = {0};
  if (sl_message_from(&request, &first, &second)) sl_append_c(&text, "message");
  if (sl_question_from(&request, &first, &second)) sl_append_c(&text, "question");
  if (sl_socket_from(&request, &first)) sl_append_c(&text, "socket");
  sl_append_c(&text, "|");
  sl_append(&text, first.ptr, first.len);
  sl_append_c(&text, "|");
  sl_append(&text, second.ptr, second.len);
  bool right = sl_equal(sl_view_buffer(&text), sl_c(wanted));
  free(text.ptr);
  sl_free(&first);
  sl_free(&second);
  sl_request_free(&request);
  return right;
}

static void messages_questions_and_sockets_are_told_apart(void) {
  CHECK(is_read("message w a%20b", "message|w|a b") && is_read("question w a%20b", "question|w|a b"));
  CHECK(is_read("question w ", "question|w|") && is_read("question", "question||") && is_read("socket 7f", "socket|7f|"));
  const char *others[] = {"", "timer question", "questions", "question ", "question w", "question w %4", "socket"};
  for (size_t at = 0; at < sizeof others / sizeof *others; at++) CHECK(is_read(others[at], "||"));
}

int main(void) {
  the_handler_answers_for_its_workload_and_the_call_goes_on();
  a_question_without_an_answer_says_why();
  the_test_answers_for_other_workloads();
  a_test_asks_as_a_client();
  messages_questions_and_sockets_are_told_apart();
  return world_end();
}
