// The global `fetch`.

import { currentCall } from "./call.js";
import { TAKE_CONTENT } from "./chunks.js";
import { exchange } from "./exchange.js";
import { FetchError } from "./fetch-error.js";
import { HOP_BY_HOP, firstValue, removePairs } from "./header-pairs.js";
import { withReadAhead } from "./read-ahead.js";
import { BODY_HEADERS, CREDENTIAL_HEADERS, REDIRECTS_MAX, redirectsToGet } from "./redirects.js";
import { RequestQueue } from "./request-queue.js";
import { expectCall } from "./starting.js";
import { decodeContent, limitAcceptedCodings } from "./web/content-coding.js";
import { responseOfDataUrl } from "./web/data-url.js";
import { Request, partsOfRequest } from "./web/request.js";
import { BODILESS, REDIRECTS, asFetched, responseOfParts } from "./web/response.js";
import { URL } from "./web/url.js";

/** Some servers reject requests without these. */
const DEFAULT_HEADERS = [["accept", "*/*"], ["user-agent", "shardloom"]];
const NO_CACHE = [["cache-control", "no-cache"], ["pragma", "no-cache"]];
/** The headers that the standard adds for each `cache` mode. */
const CACHE_HEADERS = { "no-store": NO_CACHE, reload: NO_CACHE, "no-cache": [["cache-control", "max-age=0"]] };
const HOST_HEADERS = new Set(HOP_BY_HOP);
/** Stands in where the caller gave no signal. */
const NEVER_ABORTED = { throwIfAborted() {}, addEventListener() {} };

export function fetch(input, init = undefined) {
  expectCall("requests can be sent");
  currentCall()?.guard?.("fetch");
  // Failures arrive when the caller is no longer on the stack.
  return fetched(currentCall(), input, init, new Error().stack);
}

async function fetched(call, input, init, stack) {
  const request = new Request(input, init);
  const parts = partsOfRequest(request);
  const signal = parts.signal === undefined ? NEVER_ABORTED : request.signal;
  if (request.integrity !== "") throw new TypeError("fetch does not support the option `integrity`");
  signal.throwIfAborted();
  if (request.url.startsWith("data:")) return asFetched(responseOfDataUrl(request.url), request.url, false);
  const headers = outgoingHeaders(parts.headers, request.cache);
  let { method } = parts;
  let url = addressOf(parts.url);
  let content = request[TAKE_CONTENT]();
  function errorOf(code, detail) {
    const error = new FetchError(url, code, detail);
    // Callers that set a deadline expect the name that `AbortSignal.timeout` gives it.
    if (code.endsWith("timeout") && init?.signal) error.name = "TimeoutError";
    return Object.defineProperty(error, "stack", { value: stack.replace(/^Error\n/, `${error}\n`), configurable: true, writable: true });
  }
  const queue = RequestQueue.of(call);
  for (let redirects = 0; ; redirects++) {
    signal.throwIfAborted();
    if (content instanceof Uint8Array) {
      removePairs(headers, "content-length");
      if (content.length > 0 || ["POST", "PUT", "PATCH"].includes(method)) headers.push(["content-length", `${content.length}`]);
    } else if (content.remainingBytes > 0 && firstValue(headers, "content-length") === undefined) {
      // S3 rejects an upload without a length.
      headers.push(["content-length", `${content.remainingBytes}`]);
    }
    const sent = queue.request(signal, () => exchange(call, { method, url, headers, content, signal }, errorOf));
    queue.unanswered.add(sent);
    const answer = await sent.finally(() => {
      queue.unanswered.delete(sent);
      call.noteWait();
    });
    const location = REDIRECTS.includes(answer.status) ? firstValue(answer.headers, "location") : undefined;
    if (location === undefined || request.redirect === "manual") {
      return asFetched(responseOf(answer, queue, method, signal, errorOf), url.href, redirects > 0);
    }
    answer.body.cancel();
    if (request.redirect === "error") throw errorOf("HTTP-protocol-error", 'received a redirect, but `redirect` is "error"');
    if (redirects === REDIRECTS_MAX) throw errorOf("loop-detected", `redirected more than ${REDIRECTS_MAX} times`);
    if (redirectsToGet(answer.status, method)) {
      [method, content] = ["GET", new Uint8Array()];
      for (const name of BODY_HEADERS) removePairs(headers, name);
    }
    if (!(content instanceof Uint8Array)) throw errorOf("HTTP-protocol-error", "received a redirect, but a streamed body cannot be sent again");
    const next = addressOf(location, url.href);
    if (next.origin !== url.origin) for (const name of CREDENTIAL_HEADERS) removePairs(headers, name);
    // A redirect must not reach an object, even if it comes from a component that the gateway has called.
    removePairs(headers, "shardloom-subject");
    url = next;
  }
}

function outgoingHeaders(given, cache) {
  const headers = given.filter((pair) => !HOST_HEADERS.has(pair[0]));
  for (const pair of DEFAULT_HEADERS.concat(CACHE_HEADERS[cache] ?? [])) if (firstValue(headers, pair[0]) === undefined) headers.push(pair);
  limitAcceptedCodings(headers);
  return headers;
}

function addressOf(text, base) {
  const url = new URL(text, base);
  if (url.protocol !== "http:" && url.protocol !== "https:") throw new TypeError(`fetch supports only http and https, got ${url.protocol}`);
  if (url.username !== "" || url.password !== "") throw new TypeError("the URL must not contain credentials: use the authorization header");
  if (url.href.includes("#")) url.hash = "";
  return url;
}

function responseOf({ status, headers: pairs, body }, queue, method, signal, errorOf) {
  const isValid = status >= 200 && status <= 599;
  const hasBody = isValid && method !== "HEAD" && !BODILESS.includes(status);
  if (!hasBody) body.cancel();
  if (!isValid) throw errorOf("HTTP-protocol-error", `${status} is not a valid response status`);
  if (!hasBody) return responseOfParts(status, pairs, null);
  const source = withReadAhead({ read: () => queue.count(() => body.read()), cancel: () => body.cancel() }, signal);
  return responseOfParts(status, pairs, decodeContent(pairs, source, (message) => errorOf("HTTP-response-content-coding", message)));
}
