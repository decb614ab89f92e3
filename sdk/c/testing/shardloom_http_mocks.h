// Mocks of the servers to which a handler sends requests. `shardloom_world.h` includes this file.

#ifndef SHARDLOOM_HTTP_MOCKS_H
#define SHARDLOOM_HTTP_MOCKS_H

// The response for a URL. Everything that it points to must stay valid until `world_reset`.
typedef struct {
  // 0 if the request fails with `error` before a response arrives.
  uint16_t status;
  const sl_fetch_header *headers;
  size_t headers_len;
  const sl_bytes *chunks;
  size_t chunks_len;
  // A wasi:http error code, such as `connection-timeout`. With a status, it interrupts the body after the last chunk.
  const char *error;
} world_response;

// A request that the handler sent. It stays valid until `world_reset`.
typedef struct {
  sl_bytes method;
  sl_bytes url;
  sl_headers headers;
  sl_bytes body;
} world_sent_request;

typedef struct {
  const char *url;
  world_response response;
} world_http_mock;

static struct world_http {
  // An array of `world_http_mock`, and an array of pointers to `world_sent_request`.
  sl_buffer mocks, sent;
  // Whether all requests are denied, as they are in a query from another handler.
  bool is_denied;
  uint64_t slept_ms;
} world_http;

// Mocks the response to the requests for a URL, including its query. A request without a mock fails the test.
static inline void world_set_response(const char *url, world_response response) {
  CHECK(response.status != 0 || response.error);
  sl_append(&world_http.mocks, &(world_http_mock){url, response}, sizeof(world_http_mock));
}

// Returns the request with this index, in the order of sending, or NULL if there are fewer.
static inline const world_sent_request *world_fetched_at(size_t index) {
  return index < world_http.sent.len / sizeof(void *) ? ((world_sent_request **)world_http.sent.ptr)[index] : NULL;
}

// Returns the total time passed to `sl_sleep`, which returns immediately in tests.
static inline uint64_t world_slept_ms(void) { return world_http.slept_ms; }

static inline void world_reset_http(void) {
  for (size_t at = 0; world_fetched_at(at); at++) {
    world_sent_request *sent = ((world_sent_request **)world_http.sent.ptr)[at];
    sl_free(&sent->method);
    sl_free(&sent->url);
    sl_headers_free(&sent->headers);
    sl_free(&sent->body);
    free(sent);
  }
  free(world_http.sent.ptr);
  free(world_http.mocks.ptr);
  world_http = (struct world_http){0};
}

static inline const world_sent_request *world_record_request(const sl_prepared_request *prepared) {
  const sl_fetch_request *request = prepared->request;
  sl_buffer url = {0}, body = {0};
  sl_append_c(&url, prepared->is_https ? "https://" : "http://");
  sl_append(&url, prepared->authority.ptr, prepared->authority.len);
  sl_append(&url, prepared->path.ptr, prepared->path.len);
  if (!request->next_chunk) sl_append(&body, request->body.ptr, request->body.len);
  for (sl_bytes chunk; request->next_chunk && request->next_chunk(request->context, &chunk);) sl_append(&body, chunk.ptr, chunk.len);
  world_sent_request *sent = sl_alloc(sizeof *sent);
  *sent = (world_sent_request){world_copy(sl_c(prepared->method)), sl_view_buffer(&url), sl_fetch_headers(request, prepared->method),
                               sl_view_buffer(&body)};
  sl_append(&world_http.sent, &sent, sizeof sent);
  return sent;
}

// Returns the latest mock for the URL.
static inline world_response world_response_for(sl_bytes url) {
  const world_http_mock *mocks = (world_http_mock *)world_http.mocks.ptr;
  for (size_t at = world_http.mocks.len / sizeof *mocks; at-- > 0;) {
    if (sl_equal(url, sl_c(mocks[at].url))) return mocks[at].response;
  }
  fprintf(stderr, "no mock response: add world_set_response(\"%.*s\", ...)\n", (int)url.len, (const char *)url.ptr);
  exit(1);
}

void sl_transport_send(const sl_prepared_request *prepared, sl_fetch_response *response) {
  world_response mock = {.error = "HTTP-request-denied"};
  if (!world_http.is_denied) mock = world_response_for(world_record_request(prepared)->url);
  if (mock.status == 0) {
    response->error = mock.error;
    return;
  }
  response->status = mock.status;
  for (size_t at = 0; at < mock.headers_len; at++) sl_append_header(&response->headers, mock.headers[at].name, mock.headers[at].value);
  response->connection = sl_copy(&mock, sizeof mock).ptr;
}

bool sl_transport_read(sl_fetch_response *response) {
  world_response *rest = response->connection;
  if (rest->chunks_len == 0) {
    response->error = rest->error;
    return false;
  }
  response->chunk = world_copy(*rest->chunks++);
  rest->chunks_len--;
  return true;
}

void sl_transport_close(void *connection) { free(connection); }

void sl_sleep(uint64_t ms) { world_http.slept_ms += ms; }

#endif
