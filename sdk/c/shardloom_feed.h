// The feed: what a call tells those who follow its object. `shardloom_base.h` includes it.
//
// A follower is a client that asks a question, and then gets the events after the answer. The header `shardloom-feed` of the answer names
// the topics that it gets, with commas between them, or `*` for all.

#ifndef SHARDLOOM_FEED_H
#define SHARDLOOM_FEED_H

static inline bool sl_not_told(sl_refusal *refusal, shardloom_shard_feed_feed_error_t *error) {
  // All cases have their words in the same place.
  sl_bytes words = sl_view(error->val.invalid);
  sl_host_refused(refusal, error->tag == SHARDLOOM_SHARD_FEED_FEED_ERROR_TOO_LARGE, words);
  sl_free(&words);
  return false;
}

// Refuses what the host would take for a trap. The data is often the caller's, so this counts as its doing.
static inline bool sl_can_tell(sl_bytes topic, sl_bytes data, sl_refusal *refusal) {
  return (sl_is_utf8(topic) && sl_is_utf8(data)) || sl_host_refused(refusal, true, sl_c("topic and data must be UTF-8"));
}

// Tells followers of an event, once the call is committed. False, with the refusal, where there can be no such topic, the data is over a
// bound or no UTF-8, or the call is a question.
static inline bool sl_publish(sl_bytes topic, sl_bytes data, sl_refusal *refusal) {
  sl_text about = {topic.ptr, topic.len}, told = {data.ptr, data.len};
  shardloom_shard_feed_feed_error_t error;
  return sl_can_tell(topic, data, refusal) && (shardloom_shard_feed_publish(&about, &told, &error) || sl_not_told(refusal, &error));
}

// The same at once, whatever becomes of the call. Nothing is kept: a hint may be missing, or come twice.
static inline bool sl_hint(sl_bytes topic, sl_bytes data, sl_refusal *refusal) {
  sl_text about = {topic.ptr, topic.len}, told = {data.ptr, data.len};
  shardloom_shard_feed_feed_error_t error;
  return sl_can_tell(topic, data, refusal) && (shardloom_shard_feed_hint(&about, &told, &error) || sl_not_told(refusal, &error));
}

// Has the question of followers with this topic asked again, once the call is committed; `*` means all followers. They get nothing more
// until the answer lets them go on.
static inline bool sl_recheck(sl_bytes topic, sl_refusal *refusal) {
  sl_text about = {topic.ptr, topic.len};
  shardloom_shard_feed_feed_error_t error;
  return sl_can_tell(topic, sl_c(""), refusal) && (shardloom_shard_feed_recheck(&about, &error) || sl_not_told(refusal, &error));
}

// Hands out the id of the socket whose message or end this call is; false for any other call.
static inline bool sl_socket_from(const sl_request *request, sl_bytes *id) {
  sl_bytes rest;
  if (!sl_from(request, "socket ", &rest)) return false;
  *id = sl_copy(rest.ptr, rest.len);
  return true;
}

#endif
