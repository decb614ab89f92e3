// Questions: calls that may not write, and whose answers this one waits for. `shardloom_base.h` includes it.
//
// Whoever answers may neither write, send, publish nor ask. The call's transaction does not cover the answer: the object may change
// before the call ends. An object that asks itself answers as it was before the call.

#ifndef SHARDLOOM_QUESTIONS_H
#define SHARDLOOM_QUESTIONS_H

enum sl_ask_tag {
  // No question can have this key, method or body.
  SL_ASK_INVALID = SHARDLOOM_SHARD_QUESTIONS_ASK_ERROR_INVALID,
  // There is no grant or no such workload, or the call is a question from another object or from `shardloom query`.
  SL_ASK_REFUSED = SHARDLOOM_SHARD_QUESTIONS_ASK_ERROR_REFUSED,
  // The object does not want to answer; the words are its own.
  SL_ASK_DECLINED = SHARDLOOM_SHARD_QUESTIONS_ASK_ERROR_DECLINED,
  // It has trapped, tried to write or answered too much, or nobody has answered in time.
  SL_ASK_FAILED = SHARDLOOM_SHARD_QUESTIONS_ASK_ERROR_FAILED,
};

// Why there is no answer. The words are the caller's to free, by `sl_free` or `sl_take_no_answer`.
typedef struct {
  enum sl_ask_tag tag;
  sl_bytes words;
} sl_ask_error;

static inline bool sl_ask_any(sl_text *workload, sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *answer, sl_ask_error *error) {
  // The host takes anything else for a trap.
  if ((workload && !sl_is_utf8(sl_view(*workload))) || !sl_is_utf8(key) || !sl_is_utf8(method)) {
    sl_bytes words = sl_c("workload, key and method must be UTF-8");
    *error = (sl_ask_error){SL_ASK_INVALID, sl_copy(words.ptr, words.len)};
    return false;
  }
  sl_text of = {key.ptr, key.len}, called = {method.ptr, method.len};
  shardloom_shard_questions_ask_error_t why;
  if (shardloom_shard_questions_ask(workload, &of, &called, &body, answer, &why)) return true;
  // All cases have their words in the same place.
  *error = (sl_ask_error){(enum sl_ask_tag)why.tag, sl_view(why.val.failed)};
  return false;
}

// Asks an object of this workload, and hands out the body of its reply; false, with the error, where there is no answer. In a component
// of wasi:http the method is a path, which gets a GET; `sl_append_encoded` writes a key into one.
static inline bool sl_ask(sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *answer, sl_ask_error *error) {
  return sl_ask_any(NULL, key, method, body, answer, error);
}

// The same of an object of another workload, by its name. This one must be deployed with `--grant ask:NAME`.
static inline bool sl_ask_of(sl_bytes workload, sl_bytes key, sl_bytes method, sl_bytes body, sl_bytes *answer, sl_ask_error *error) {
  return sl_ask_any(&(sl_text){workload.ptr, workload.len}, key, method, body, answer, error);
}

// Takes an error over, and makes a refusal of its case and its words, as in `declined: there is no such item`. Returns false.
static inline bool sl_take_no_answer(sl_refusal *refusal, sl_ask_error *error) {
  static const char *const cases[] = {
      [SL_ASK_INVALID] = "invalid: ", [SL_ASK_REFUSED] = "refused: ", [SL_ASK_DECLINED] = "declined: ", [SL_ASK_FAILED] = "failed: "};
  sl_buffer text = {0};
  sl_append_c(&text, cases[error->tag]);
  sl_append(&text, error->words.ptr, error->words.len);
  sl_host_refused(refusal, false, sl_view_buffer(&text));
  free(text.ptr);
  sl_free(&error->words);
  return false;
}

// Tells which key of which workload asks the question that this call is. Both are empty where an admin asks all objects. False for any
// other call, the question of a client included.
static inline bool sl_question_from(const sl_request *request, sl_bytes *workload, sl_bytes *key) {
  sl_bytes rest;
  if (sl_from(request, "question ", &rest)) return sl_read_sender(rest, workload, key);
  if (!sl_from(request, "question", &rest) || rest.len > 0) return false;
  *workload = *key = (sl_bytes){NULL, 0};
  return true;
}

#endif
