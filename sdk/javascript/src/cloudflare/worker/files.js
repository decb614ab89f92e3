// Reads the Worker's files from the node, for the assets binding.
//
// The Worker gets a file uncompressed, because decompression is slow in an interpreter. If it responds with that body
// unread, the client gets the node's compressed copy instead.

import { currentCall } from "../../call.js";
import { TAKE_PARTS } from "../../chunks.js";
import { exchange } from "../../exchange.js";
import { firstValue, removePairs, setPair } from "../../header-pairs.js";
import { withReadAhead } from "../../read-ahead.js";
import { REDIRECTS_MAX } from "../../redirects.js";
import { RequestQueue } from "../../request-queue.js";
import { combinedValue } from "../../web/headers.js";
import { Request, partsOfRequest } from "../../web/request.js";
import { BODILESS, REDIRECTS, asFetched, responseOfParts } from "../../web/response.js";
import { URL } from "../../web/url.js";
import { requestScope } from "../request-scope.js";
import { setFileSource } from "./assets.js";

/** @import { Call } from "../../call.js" */
/** @import { ChunkSource } from "../../chunks.js" */
/** @import { Pairs } from "../../web/headers.js" */
/** @import { Response } from "../../web/response.js" */
/** @import { RequestScope } from "../request-scope.js" */

/** @typedef {{ url: URL, length: string, hasCopy: boolean }} FileInfo */

const FILES_URL = "http://shardloom.internal/v1/files";
const FORWARDED_HEADERS = ["if-match", "if-none-match", "if-range", "range"];
/** The node's `cache-control` for a name with a hash. */
const IMMUTABLE = "max-age=31536000, immutable";
const NEVER_ABORTED = /** @type {any} */ ({ throwIfAborted() {}, addEventListener() {} });

/** @type {WeakMap<RequestScope, WeakMap<object, FileInfo>>} The bodies that each request has fetched. */
const fetchedBodies = new WeakMap();

/** @type {(code: string) => Error} */
const errorOf = (code) => new Error(`the request for a file failed: ${code}`);

/** @type {(method: string, url: URL, pairs: Pairs) => Promise<{ status: number, headers: Pairs, body: ChunkSource }>} */
async function send(method, url, pairs) {
  const call = /** @type {Call} */ (currentCall());
  const queue = RequestQueue.of(call);
  const headers = [...pairs, ["shardloom-subject", ""], ["shardloom-host", Reflect.get(url, "hostname")]];
  const request = { method, url: new URL(FILES_URL + url.pathname + url.search), headers, content: new Uint8Array(), signal: NEVER_ABORTED };
  const answer = await queue.request(NEVER_ABORTED, () => exchange(call, request, errorOf));
  const body = withReadAhead({ read: () => queue.count(() => answer.body.read()), cancel: () => answer.body.cancel() }, NEVER_ABORTED);
  return { status: answer.status, headers: answer.headers, body };
}

/** @param {Pairs} headers */
const variesByCoding = (headers) => /accept-encoding/i.test(combinedValue(headers, "vary") ?? "");

/** @type {(input: any, init: any) => Promise<Response>} */
async function fetchFile(input, init) {
  const scope = requestScope();
  if (scope === undefined) throw new Error("files can be read only during a request");
  const request = new Request(input, init);
  const { method, redirect, headers: given } = partsOfRequest(request);
  const forwarded = given.filter(([name]) => FORWARDED_HEADERS.includes(name));
  let url = new URL(request.url);
  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    const { status, headers, body } = await send(method, url, forwarded);
    const location = REDIRECTS.includes(status) ? firstValue(headers, "location") : undefined;
    if (location !== undefined && redirect !== "manual") {
      url = new URL(location, url.href);
      continue;
    }
    // The Worker may send the file under a name without a hash.
    const isRenamed = url.pathname !== new URL(scope.request.url).pathname;
    if (isRenamed && firstValue(headers, "cache-control") === IMMUTABLE) setPair(headers, ["cache-control", "no-cache"]);
    const hasBody = method !== "HEAD" && !BODILESS.includes(status);
    const length = firstValue(headers, "content-length");
    if (hasBody && length !== undefined) {
      // The length would be wrong for an edited body.
      removePairs(headers, "content-length");
      const file = { url, length, hasCopy: status !== 206 && variesByCoding(headers) };
      fetchedBodies.set(scope, (fetchedBodies.get(scope) ?? new WeakMap()).set(body, file));
    }
    return asFetched(responseOfParts(status, headers, hasBody ? body : null), url.href, redirects > 0);
  }
  throw new TypeError(`${request.url} redirects more than ${REDIRECTS_MAX} times`);
}

/** @type {(status: number, headers: Pairs, url: URL, accepted: string) => Promise<Response>} */
async function withCopy(status, headers, url, accepted) {
  const copy = await send("GET", url, [["accept-encoding", accepted]]);
  for (const pair of copy.headers) if (pair[0] === "content-encoding" || pair[0] === "content-length") setPair(headers, pair);
  const etag = firstValue(headers, "etag");
  if (etag?.startsWith('"')) setPair(headers, ["etag", `W/${etag}`]);
  if (!variesByCoding(headers)) headers.push(["vary", "accept-encoding"]);
  return responseOfParts(status, headers, copy.body);
}

/**
 * Gives a response with an unread file its length, or its compressed copy.
 *
 * @param {Response} response
 */
function finish(response) {
  const scope = requestScope();
  const bodies = scope && fetchedBodies.get(scope);
  if (scope === undefined || bodies === undefined || BODILESS.includes(response.status)) return response;
  const { status, headers, body } = response[TAKE_PARTS]();
  const file = typeof body === "string" ? undefined : bodies.get(body);
  if (file === undefined) return responseOfParts(status, headers, body === "" ? null : body);
  const accepted = scope.request.headers.get("accept-encoding") ?? "";
  if (file.hasCopy && accepted.includes("gzip") && firstValue(headers, "content-encoding") === undefined) {
    /** @type {ChunkSource} */ (body).cancel();
    return withCopy(status, headers, file.url, accepted);
  }
  setPair(headers, ["content-length", file.length]);
  return responseOfParts(status, headers, body);
}

setFileSource({ fetch: fetchFile, finish });
