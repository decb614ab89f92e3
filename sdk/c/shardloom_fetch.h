// Outbound HTTP requests and sleeping. `shardloom_base.h` includes this file.
//
// Each host needs a grant, such as `--grant http:api.example.com`. A request is not part of the call's transaction: a
// rollback does not undo it, and a retried call sends it again.

#ifndef SHARDLOOM_FETCH_H
#define SHARDLOOM_FETCH_H

typedef struct {
  const char *name;
  sl_bytes value;
} sl_fetch_header;

// Only `url` is required. Redirects are not followed.
typedef struct {
  // `GET` if NULL.
  const char *method;
  // Must be percent-encoded.
  sl_bytes url;
  const sl_fetch_header *headers;
  size_t headers_len;
  sl_bytes body;
  // If set, streams the body instead of `body`: stores a view of the next chunk, or returns false at the end.
  bool (*next_chunk)(void *context, sl_bytes *chunk);
  void *context;
  // Limits each wait: for the connection, the response headers and each chunk. 0 selects the node's defaults.
  uint64_t timeout_ms;
} sl_fetch_request;

typedef struct {
  uint16_t status;
  // The names are lowercase.
  sl_headers headers;
  // NULL, or the wasi:http error code, such as `HTTP-request-denied`. It is `invalid-request` if the request is malformed.
  const char *error;
  // The remaining fields are private.
  sl_bytes authority;
  sl_bytes chunk;
  void *connection;
} sl_fetch_response;

// A request with its URL split and its default headers added.
typedef struct {
  const sl_fetch_request *request;
  const char *method;
  bool is_https;
  sl_bytes authority;
  sl_bytes path;
  sl_headers headers;
} sl_prepared_request;

// The transport is wasi:http in a component, and the mocks of `shardloom_world.h` in a test.
#ifdef __wasm__
#include "shardloom_fetch_wasi.h"
#else
// Sets either `error`, or `status`, `headers` and `connection`.
void sl_transport_send(const sl_prepared_request *prepared, sl_fetch_response *response);
// Sets `chunk` and returns true. Returns false at the end, or after setting `error`.
bool sl_transport_read(sl_fetch_response *response);
void sl_transport_close(void *connection);
void sl_sleep(uint64_t ms);
#endif

// Splits the URL, and allocates `path`. Returns NULL, or the reason that the URL is invalid.
static inline const char *sl_split_url(sl_bytes url, sl_prepared_request *prepared) {
  const char *no_host = "the URL must start with http:// or https:// and include a host";
  prepared->is_https = url.len >= 8 && sl_equal_ignoring_case((sl_bytes){url.ptr, 8}, "https://");
  if (!prepared->is_https && !(url.len >= 7 && sl_equal_ignoring_case((sl_bytes){url.ptr, 7}, "http://"))) return no_host;
  if (!sl_is_utf8(url)) return "the URL must be UTF-8";
  uint8_t *start = url.ptr + (prepared->is_https ? 8 : 7), *fragment = memchr(url.ptr, '#', url.len);
  uint8_t *end = fragment ? fragment : url.ptr + url.len, *path = start;
  while (path < end && *path != '/' && *path != '?') path++;
  prepared->authority = (sl_bytes){start, (size_t)(path - start)};
  if (path == start) return no_host;
  if (memchr(start, '@', prepared->authority.len)) return "the URL must not contain credentials: use the authorization header";
  sl_buffer buffer = {0};
  if (path == end || *path != '/') sl_append_c(&buffer, "/");
  sl_append(&buffer, path, (size_t)(end - path));
  prepared->path = sl_view_buffer(&buffer);
  return NULL;
}

// Adds the default headers. Some servers reject requests without a user agent, or chunked bodies.
static inline sl_headers sl_fetch_headers(const sl_fetch_request *request, const char *method) {
  sl_headers headers = {NULL, 0};
  for (size_t at = 0; at < request->headers_len; at++) {
    sl_fetch_header header = request->headers[at];
    if (!request->next_chunk && sl_equal_ignoring_case(sl_c(header.name), "content-length")) continue;
    sl_append_header(&headers, header.name, header.value);
  }
  sl_bytes agent;
  if (!sl_find_header(headers, "user-agent", &agent)) sl_append_header(&headers, "user-agent", sl_c("shardloom"));
  bool expects_body = !strcmp(method, "POST") || !strcmp(method, "PUT") || !strcmp(method, "PATCH");
  if (!request->next_chunk && (request->body.len > 0 || expects_body)) {
    sl_buffer length = {0};
    sl_append_decimal(&length, request->body.len);
    sl_append_header(&headers, "content-length", sl_view_buffer(&length));
    free(length.ptr);
  }
  return headers;
}

// Describes `response->error` in the refusal, unless that is NULL. Returns false.
static inline bool sl_fetch_failed(const sl_fetch_response *response, sl_refusal *refusal) {
  if (!refusal) return false;
  sl_buffer message = {0};
  sl_append(&message, response->authority.ptr, response->authority.len);
  sl_append_c(&message, ": ");
  sl_append_c(&message, response->error);
  if (!strcmp(response->error, "HTTP-request-denied")) {
    sl_append_c(&message, ": the workload has no grant for this host: deploy with `--grant http:");
    sl_append(&message, response->authority.ptr, response->authority.len);
    sl_append_c(&message, "`");
  } else if (!strcmp(response->error, "destination-IP-prohibited")) {
    sl_append_c(&message, ": components cannot connect to the local machine or to cluster nodes, "
                          "and the grants http:public and http:*.DOMAIN reach only public addresses");
  } else if (!strcmp(response->error, "connection-limit-reached")) {
    sl_append_c(&message, ": timed out waiting for a request slot: call sl_fetch_end for each response, "
                          "or raise the node's limits.outgoing_requests_max");
  } else if (!strcmp(response->error, "invalid-request")) {
    sl_append_c(&message, ": the method, URL or a header contains an invalid character, or a header is reserved");
  }
  sl_host_refused(refusal, false, sl_view_buffer(&message));
  free(message.ptr);
  return false;
}

// Frees a response and discards the rest of its body. `status` and `error` remain readable.
static inline void sl_fetch_end(sl_fetch_response *response) {
  if (response->connection) sl_transport_close(response->connection);
  response->connection = NULL;
  sl_headers_free(&response->headers);
  sl_free(&response->authority);
  sl_free(&response->chunk);
}

// Sends a request and waits for the response headers. On success, whatever the status, you must call `sl_fetch_end`.
// Otherwise returns false, and sets `response->error` and the refusal. Pass NULL as the refusal to handle errors yourself.
static inline bool sl_fetch(const sl_fetch_request *request, sl_fetch_response *response, sl_refusal *refusal) {
  sl_prepared_request prepared = {.request = request, .method = request->method ? request->method : "GET"};
  *response = (sl_fetch_response){0};
  const char *problem = sl_split_url(request->url, &prepared);
  if (problem) {
    response->error = "invalid-request";
    return refusal && sl_host_refused(refusal, false, sl_c(problem));
  }
  prepared.headers = sl_fetch_headers(request, prepared.method);
  response->authority = sl_copy(prepared.authority.ptr, prepared.authority.len);
  sl_transport_send(&prepared, response);
  sl_headers_free(&prepared.headers);
  sl_free(&prepared.path);
  if (!response->error) return true;
  sl_fetch_failed(response, refusal);
  sl_fetch_end(response);
  return false;
}

// Waits for the next chunk of the body, and stores a view that is valid until the next read or `sl_fetch_end`. Returns
// false at the end. If the body is interrupted, it also sets `response->error` and the refusal, which may be NULL.
static inline bool sl_fetch_next(sl_fetch_response *response, sl_bytes *chunk, sl_refusal *refusal) {
  sl_free(&response->chunk);
  while (response->connection && response->chunk.len == 0) {
    if (sl_transport_read(response)) continue;
    sl_transport_close(response->connection);
    response->connection = NULL;
    if (response->error) sl_fetch_failed(response, refusal);
  }
  *chunk = response->chunk;
  return chunk->len > 0;
}

// Waits for the rest of the body, which you must free. Fails like `sl_fetch_next`.
static inline bool sl_fetch_body(sl_fetch_response *response, sl_bytes *body, sl_refusal *refusal) {
  sl_buffer whole = {0};
  for (sl_bytes chunk; sl_fetch_next(response, &chunk, refusal);) sl_append(&whole, chunk.ptr, chunk.len);
  if (response->error) free(whole.ptr);
  else *body = sl_view_buffer(&whole);
  return !response->error;
}

#endif
