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

// Like `sl_publish`, but sends any bytes. A WebSocket receives them as a binary message.
static inline bool sl_publish_binary(sl_bytes topic, sl_bytes data, sl_refusal *refusal) {
  sl_text name = {topic.ptr, topic.len};
  shardloom_shard_feed_feed_error_t error;
  return sl_can_tell(topic, sl_c(""), refusal) && (shardloom_shard_binary_feed_publish(&name, &data, &error) || sl_not_told(refusal, &error));
}

// Like `sl_hint`, but sends any bytes.
static inline bool sl_hint_binary(sl_bytes topic, sl_bytes data, sl_refusal *refusal) {
  sl_text name = {topic.ptr, topic.len};
  shardloom_shard_feed_feed_error_t error;
  return sl_can_tell(topic, sl_c(""), refusal) && (shardloom_shard_binary_feed_hint(&name, &data, &error) || sl_not_told(refusal, &error));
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

enum sl_frame { SL_FRAME_NONE, SL_FRAME_TEXT, SL_FRAME_BINARY };

// Returns the frame type of a WebSocket message, or SL_FRAME_NONE for any other call.
static inline enum sl_frame sl_frame_of(const sl_request *request) {
  sl_bytes frame;
  if (!sl_header_of(request, "shardloom-frame", &frame)) return SL_FRAME_NONE;
  return sl_equal(frame, sl_c("binary")) ? SL_FRAME_BINARY : SL_FRAME_TEXT;
}

// Like `sl_decode`, but also decodes `+` as a space.
static inline bool sl_decode_param(sl_bytes text, sl_bytes *decoded) {
  sl_bytes copy = sl_copy(text.ptr, text.len);
  for (size_t at = 0; at < copy.len; at++) {
    if (copy.ptr[at] == '+') copy.ptr[at] = ' ';
  }
  bool is_valid = sl_decode(copy, decoded);
  sl_free(&copy);
  return is_valid;
}

// Finds the first well-formed parameter with this name in a URL's query, and decodes it. You must free the value.
static inline bool sl_query_param(sl_bytes query, const char *name, sl_bytes *value) {
  for (size_t start = 0, end; start < query.len; start = end + 1) {
    for (end = start; end < query.len && query.ptr[end] != '&';) end++;
    size_t equals = start;
    while (equals < end && query.ptr[equals] != '=') equals++;
    sl_bytes key;
    if (!sl_decode_param((sl_bytes){query.ptr + start, equals - start}, &key)) continue;
    bool matches = sl_equal(key, sl_c(name));
    sl_free(&key);
    size_t from = equals < end ? equals + 1 : end;
    if (matches && sl_decode_param((sl_bytes){query.ptr + from, end - from}, value)) return true;
  }
  return false;
}

#endif
