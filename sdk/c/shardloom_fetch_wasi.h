// The transport of `shardloom_fetch.h` in a component: blocks on wasi:http 0.2 and wasi:clocks.

#ifndef SHARDLOOM_FETCH_WASI_H
#define SHARDLOOM_FETCH_WASI_H

// Shortens the names of the generated bindings.
#define SL_HTTP(name) wasi_http_0_2_0_types_##name

// Maximum bytes per read, which bounds the memory of one chunk.
#define SL_CHUNK_BYTES (1u << 16)

typedef struct {
  SL_HTTP(own_incoming_response_t) response;
  SL_HTTP(own_incoming_body_t) body;
  SL_HTTP(own_input_stream_t) stream;
} sl_connection;

static inline uint64_t sl_nanoseconds(uint64_t ms) { return ms > UINT64_MAX / 1000000 ? UINT64_MAX : ms * 1000000; }

// Waits within the call, while the object's other calls queue. For a long delay, use a timer.
static inline void sl_sleep(uint64_t ms) { sl_block_on(wasi_clocks_0_2_0_monotonic_clock_subscribe_duration(sl_nanoseconds(ms))); }

// Frees an error code and returns its name.
static inline const char *sl_take_error_name(SL_HTTP(error_code_t) *code) {
  // The cases of `error-code`, in order.
  static const char *const names[] = {
      "DNS-timeout", "DNS-error", "destination-not-found", "destination-unavailable", "destination-IP-prohibited",
      "destination-IP-unroutable", "connection-refused", "connection-terminated", "connection-timeout",
      "connection-read-timeout", "connection-write-timeout", "connection-limit-reached", "TLS-protocol-error",
      "TLS-certificate-error", "TLS-alert-received", "HTTP-request-denied", "HTTP-request-length-required",
      "HTTP-request-body-size", "HTTP-request-method-invalid", "HTTP-request-URI-invalid", "HTTP-request-URI-too-long",
      "HTTP-request-header-section-size", "HTTP-request-header-size", "HTTP-request-trailer-section-size",
      "HTTP-request-trailer-size", "HTTP-response-incomplete", "HTTP-response-header-section-size",
      "HTTP-response-header-size", "HTTP-response-body-size", "HTTP-response-trailer-section-size",
      "HTTP-response-trailer-size", "HTTP-response-transfer-coding", "HTTP-response-content-coding",
      "HTTP-response-timeout", "HTTP-upgrade-failed", "HTTP-protocol-error", "loop-detected", "configuration-error",
      "internal-error",
  };
  const char *name = names[code->tag];
  SL_HTTP(error_code_free)(code);
  return name;
}

// Returns false if the host rejects the method, the URL or a header.
static inline bool sl_create_request(const sl_prepared_request *prepared, SL_HTTP(own_outgoing_request_t) *request) {
  sl_headers headers = prepared->headers;
  SL_HTTP(own_fields_t) fields;
  SL_HTTP(header_error_t) header_error;
  if (!SL_HTTP(static_fields_from_list)(&headers, &fields, &header_error)) return false;
  *request = SL_HTTP(constructor_outgoing_request)(fields);
  SL_HTTP(borrow_outgoing_request_t) borrowed = SL_HTTP(borrow_outgoing_request)(*request);
  // The host parses a standard method in `other` like any other name.
  sl_bytes name = sl_c(prepared->method);
  SL_HTTP(method_t) method = {.tag = WASI_HTTP_0_2_0_TYPES_METHOD_OTHER, .val.other = {name.ptr, name.len}};
  SL_HTTP(scheme_t) scheme = {.tag = prepared->is_https ? WASI_HTTP_0_2_0_TYPES_SCHEME_HTTPS : WASI_HTTP_0_2_0_TYPES_SCHEME_HTTP};
  sl_text authority = {prepared->authority.ptr, prepared->authority.len}, path = {prepared->path.ptr, prepared->path.len};
  bool is_valid = SL_HTTP(method_outgoing_request_set_method)(borrowed, &method) &&
                  SL_HTTP(method_outgoing_request_set_scheme)(borrowed, &scheme) &&
                  SL_HTTP(method_outgoing_request_set_authority)(borrowed, &authority) &&
                  SL_HTTP(method_outgoing_request_set_path_with_query)(borrowed, &path);
  if (!is_valid) SL_HTTP(outgoing_request_drop_own)(*request);
  return is_valid;
}

static inline SL_HTTP(own_request_options_t) sl_create_options(uint64_t timeout_ms) {
  SL_HTTP(own_request_options_t) options = SL_HTTP(constructor_request_options)();
  SL_HTTP(borrow_request_options_t) borrowed = SL_HTTP(borrow_request_options)(options);
  uint64_t timeout = sl_nanoseconds(timeout_ms);
  SL_HTTP(method_request_options_set_connect_timeout)(borrowed, &timeout);
  SL_HTTP(method_request_options_set_first_byte_timeout)(borrowed, &timeout);
  SL_HTTP(method_request_options_set_between_bytes_timeout)(borrowed, &timeout);
  return options;
}

// A server may respond without reading the whole body, so write errors are left for the response to report.
static inline void sl_write_body(const sl_fetch_request *request, SL_HTTP(own_outgoing_body_t) body) {
  SL_HTTP(own_output_stream_t) stream;
  if (!SL_HTTP(method_outgoing_body_write)(SL_HTTP(borrow_outgoing_body)(body), &stream)) __builtin_trap();
  wasi_io_streams_borrow_output_stream_t borrowed = wasi_io_streams_borrow_output_stream(stream);
  if (!request->next_chunk) sl_write(borrowed, request->body);
  for (sl_bytes chunk; request->next_chunk && request->next_chunk(request->context, &chunk) && sl_write(borrowed, chunk);) continue;
  wasi_io_streams_output_stream_drop_own(stream);
  SL_HTTP(error_code_t) code;
  if (!SL_HTTP(static_outgoing_body_finish)(body, NULL, &code)) SL_HTTP(error_code_free)(&code);
}

static inline void sl_open_response(SL_HTTP(own_incoming_response_t) incoming, sl_fetch_response *response) {
  SL_HTTP(borrow_incoming_response_t) borrowed = SL_HTTP(borrow_incoming_response)(incoming);
  response->status = SL_HTTP(method_incoming_response_status)(borrowed);
  SL_HTTP(own_headers_t) fields = SL_HTTP(method_incoming_response_headers)(borrowed);
  SL_HTTP(method_fields_entries)(SL_HTTP(borrow_fields)(fields), &response->headers);
  SL_HTTP(fields_drop_own)(fields);
  sl_connection *connection = response->connection = sl_alloc(sizeof *connection);
  connection->response = incoming;
  if (!SL_HTTP(method_incoming_response_consume)(borrowed, &connection->body)) __builtin_trap();
  if (!SL_HTTP(method_incoming_body_stream)(SL_HTTP(borrow_incoming_body)(connection->body), &connection->stream)) __builtin_trap();
}

static inline void sl_transport_send(const sl_prepared_request *prepared, sl_fetch_response *response) {
  SL_HTTP(own_outgoing_request_t) request;
  if (!sl_create_request(prepared, &request)) {
    response->error = "invalid-request";
    return;
  }
  // Opening an empty body would make the request chunked.
  bool has_body = prepared->request->next_chunk || prepared->request->body.len > 0;
  SL_HTTP(own_outgoing_body_t) body = {0};
  if (has_body && !SL_HTTP(method_outgoing_request_body)(SL_HTTP(borrow_outgoing_request)(request), &body)) __builtin_trap();
  uint64_t timeout_ms = prepared->request->timeout_ms;
  SL_HTTP(own_request_options_t) options;
  if (timeout_ms) options = sl_create_options(timeout_ms);
  SL_HTTP(own_future_incoming_response_t) future;
  SL_HTTP(error_code_t) code;
  if (!wasi_http_0_2_0_outgoing_handler_handle(request, timeout_ms ? &options : NULL, &future, &code)) {
    if (has_body) SL_HTTP(outgoing_body_drop_own)(body);
    response->error = sl_take_error_name(&code);
    return;
  }
  if (has_body) sl_write_body(prepared->request, body);
  SL_HTTP(borrow_future_incoming_response_t) borrowed = SL_HTTP(borrow_future_incoming_response)(future);
  sl_block_on(SL_HTTP(method_future_incoming_response_subscribe)(borrowed));
  SL_HTTP(result_result_own_incoming_response_error_code_void_t) result;
  if (!SL_HTTP(method_future_incoming_response_get)(borrowed, &result) || result.is_err) __builtin_trap();
  SL_HTTP(future_incoming_response_drop_own)(future);
  if (result.val.ok.is_err) response->error = sl_take_error_name(&result.val.ok.val.err);
  else sl_open_response(result.val.ok.val.ok, response);
}

static inline bool sl_transport_read(sl_fetch_response *response) {
  sl_connection *connection = response->connection;
  wasi_io_streams_borrow_input_stream_t stream = wasi_io_streams_borrow_input_stream(connection->stream);
  wasi_io_streams_stream_error_t error;
  if (wasi_io_streams_method_input_stream_blocking_read(stream, SL_CHUNK_BYTES, &response->chunk, &error)) return true;
  if (error.tag == WASI_IO_STREAMS_STREAM_ERROR_CLOSED) return false;
  SL_HTTP(error_code_t) code;
  bool has_code = SL_HTTP(http_error_code)(wasi_io_error_borrow_error(error.val.last_operation_failed), &code);
  response->error = has_code ? sl_take_error_name(&code) : "HTTP-response-incomplete";
  wasi_io_error_error_drop_own(error.val.last_operation_failed);
  return false;
}

static inline void sl_transport_close(void *opaque) {
  sl_connection *connection = opaque;
  wasi_io_streams_input_stream_drop_own(connection->stream);
  SL_HTTP(incoming_body_drop_own)(connection->body);
  SL_HTTP(incoming_response_drop_own)(connection->response);
  free(connection);
}

#undef SL_HTTP

#endif
