// The questions of a test, and who answers those of its handler; `shardloom_world.h` includes it.

#ifndef SHARDLOOM_ASKING_H
#define SHARDLOOM_ASKING_H

// The most bytes of an answer, as on a node.
#define WORLD_ANSWER_BYTES_MAX (1u << 20)

// Asks the handler a question, as a client's GET does, and takes the request over. The test ends if the handler writes, sets a timer or
// sends a message.
static inline bool world_run_question(sl_request *request, sl_reply *reply, sl_failure *failure) {
  WORLD_ASK("question", sl_view(request->key), sl_view(request->method));
  return world_turn(request, reply, failure);
}

static inline bool world_question(const char *key, const char *method, const char *body, sl_reply *reply, sl_failure *failure) {
  sl_request request = world_request(sl_c(key), sl_c(method), sl_c(body), sl_c(""));
  return world_run_question(&request, reply, failure);
}

// Has a function answer for the objects of another workload; the name must stay.
static inline void world_set_answers(const char *workload, world_answerer *answerer) {
  for (size_t at = 0; at < WORLD_OTHERS_MAX; at++) {
    if (world_test.others[at].workload && strcmp(world_test.others[at].workload, workload) != 0) continue;
    world_test.others[at].workload = workload;
    world_test.others[at].answerer = answerer;
    return;
  }
  CHECK(!"too many mocked workloads");
}

// Makes the error of a `world_answerer`, and returns false.
static inline bool world_no_answer(sl_ask_error *error, enum sl_ask_tag tag, sl_bytes words) {
  *error = (sl_ask_error){tag, world_copy(words)};
  return false;
}

// Has the handler answer the question that has begun within a call.
static inline bool world_ask_own(sl_request *request, sl_bytes *answer, sl_ask_error *error) {
  sl_bytes asker = world_test.key;
  world_test.key = world_copy(sl_view(request->key));
  sl_reply reply;
  sl_failure failure;
  world_http.is_denied = true;
  bool replied = exports_shardloom_shard_handler_handle(request, &reply, &failure);
  world_http.is_denied = false;
  sl_free(&world_test.key);
  world_test.key = asker;
  world_said ended = WORLD_ASK("end", sl_c(replied ? "done" : "refused"));
  if (!replied) {
    *error = (sl_ask_error){SL_ASK_DECLINED, sl_view(failure.val.failed)};
    return false;
  }
  if (ended.tag == WORLD_OK) *answer = world_copy(reply.body);
  world_free_reply(&reply);
  return ended.tag == WORLD_OK || world_no_answer(error, SL_ASK_FAILED, ended.values[0]);
}

// Ends the test where it has not said what the workload answers: a handler could take an error for that workload's.
static inline world_answerer *world_answerer_of(sl_text workload) {
  for (size_t at = 0; at < WORLD_OTHERS_MAX && world_test.others[at].workload; at++) {
    if (sl_is(workload, world_test.others[at].workload)) return world_test.others[at].answerer;
  }
  fprintf(stderr, "no mock reply for a query to another workload: add world_set_answers(\"%.*s\", ...)\n",
          (int)workload.len, (const char *)workload.ptr);
  exit(1);
}

static inline bool world_answer(sl_text *workload, sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *answer, sl_ask_error *error) {
  world_said said = WORLD_ASK("ask", world_maybe(workload), key, method, body);
  if (said.tag != WORLD_OK) {
    enum sl_ask_tag tag = said.tag == WORLD_INVALID ? SL_ASK_INVALID : said.tag == WORLD_REFUSED ? SL_ASK_REFUSED : SL_ASK_FAILED;
    return world_no_answer(error, tag, said.values[0]);
  }
  if (said.len == 0 || !said.values[0].ptr) return world_answerer_of(*workload)(key, method, body, answer, error);
  sl_request request = world_request(key, method, body, said.values[0]);
  return world_ask_own(&request, answer, error);
}

bool shardloom_shard_questions_ask(sl_text *workload, sl_text *key, sl_text *method, sl_bytes *body, sl_bytes *answer,
                                   shardloom_shard_questions_ask_error_t *error) {
  sl_ask_error why;
  if (world_answer(workload, sl_view(*key), sl_view(*method), *body, answer, &why)) {
    if (answer->len <= WORLD_ANSWER_BYTES_MAX) return true;
    sl_free(answer);
    world_no_answer(&why, SL_ASK_FAILED, sl_c("the query reply exceeds the limit of 1 MiB"));
  }
  *error = (shardloom_shard_questions_ask_error_t){.tag = (uint8_t)why.tag, .val.failed = world_text(why.words)};
  return false;
}

#endif
