// Tests of outbound requests and sleeping, against mocks. Run them with `./test.sh`.

#include "shardloom.h"

#define URL "https://api.example.com/?q=1"

// Yields one byte of a string at a time.
static bool next_byte(void *context, sl_bytes *chunk) {
  const char **rest = context;
  if (!**rest) return false;
  *chunk = (sl_bytes){sl_c((*rest)++).ptr, 1};
  return true;
}

// Writes a row, posts to the URL in the request, and replies with the response body.
static bool answer(sl_request *request, sl_reply *reply, sl_failure *failure) {
  const char *upload = "streamed";
  sl_fetch_request outgoing = {.method = "POST", .url = request->body, .body = sl_c("ping"), .context = &upload};
  if (sl_is(request->method, "stream")) outgoing.next_chunk = next_byte;
  sl_fetch_response response;
  sl_bytes body;
  sl_sleep(600000);
  if (!sl_set(sl_c("before"), sl_c("1"), failure) || !sl_fetch(&outgoing, &response, failure)) return false;
  bool is_complete = sl_fetch_body(&response, &body, failure);
  sl_fetch_end(&response);
  return is_complete && sl_reply_take(reply, body);
}

SL_SERVE(answer)

#include "shardloom_world.h"

static void both_bodies_stream(void) {
  sl_bytes chunks[] = {sl_c("one"), sl_c(""), sl_c("two")}, length;
  world_set_response(URL, (world_response){.status = 200, .chunks = chunks, .chunks_len = 3});
  REPLIES("k", "", "HTTPS://api.example.com?q=1#part", "onetwo");
  REPLIES("k", "stream", URL, "onetwo");
  const world_sent_request *whole = world_fetched_at(0), *streamed = world_fetched_at(1);
  CHECK(sl_equal(whole->method, sl_c("POST")) && sl_equal(whole->body, sl_c("ping")));
  CHECK(sl_find_header(whole->headers, "Content-Length", &length) && sl_equal(length, sl_c("4")));
  CHECK(sl_equal(streamed->body, sl_c("streamed")) && !sl_find_header(streamed->headers, "content-length", &length));
  CHECK(!world_fetched_at(2) && world_slept_ms() == 1200000);
  world_reset();
}

static bool fails_with(const char *url, const char *ending) {
  sl_reply reply;
  sl_failure failure;
  CHECK(!world_call("k", "", url, &reply, &failure) && failure.tag == SL_FAILED && world.rows_len == 0);
  sl_bytes message = sl_view(failure.val.failed), expected = sl_c(ending);
  bool matches = message.len >= expected.len && sl_equal((sl_bytes){message.ptr + message.len - expected.len, expected.len}, expected);
  sl_free(&message);
  return matches;
}

static void errors_fail_the_call(void) {
  world_set_response(URL, (world_response){.error = "HTTP-request-denied"});
  CHECK(fails_with(URL, "deploy with `--grant http:api.example.com`"));
  sl_bytes chunk = sl_c("one");
  world_set_response(URL, (world_response){.status = 200, .chunks = &chunk, .chunks_len = 1, .error = "connection-terminated"});
  CHECK(fails_with(URL, "api.example.com: connection-terminated"));
  CHECK(fails_with("", "include a host") && fails_with("https://", "include a host") && fails_with("ftp://a.example", "include a host"));
  CHECK(fails_with("https://ada:secret@api.example.com", "use the authorization header"));
  world_reset();
}

int main(void) {
  both_bodies_stream();
  errors_fail_the_call();
  return world_end();
}
