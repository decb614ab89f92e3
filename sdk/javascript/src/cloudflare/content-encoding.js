// Responses with `content-encoding`. Cloudflare compresses them when they leave, and decompresses them when they are read.
// Compression is slow in an interpreter, so a body that is not compressed loses the header instead.

import { decode } from "#engine";

import { TAKE_CONTENT, readAll } from "../chunks.js";
import { firstValue, removePairs } from "../header-pairs.js";
import { decodeContent } from "../web/content-coding.js";
import { combinedValue } from "../web/headers.js";
import { Response, pairsOfResponse } from "../web/response.js";

/** The key of the gzip data behind a decoded body. */
const COMPRESSED = Symbol("compressed");

/** @param {Uint8Array} body */
const isGzip = (body) => body[0] === 0x1f && body[1] === 0x8b;

/**
 * Tests for bodies that are already encoded, by the program or by an origin server. Brotli has no signature, so only text
 * counts as not encoded.
 *
 * @type {Map<string, (body: Uint8Array) => boolean>}
 */
const IS_ENCODED = new Map([
  ["gzip", isGzip],
  ["br", (body) => !/^[\P{Cc}\t\r\n]+$/u.test(decode(body) ?? "")],
]);

/**
 * Returns the content of an object's response as the Worker reads it. If the Worker only passes it on, it stays compressed.
 *
 * @param {Uint8Array} body
 * @param {[string, string][]} headers Loses a length that would be wrong.
 */
export function decodedContent(body, headers) {
  if (!isGzip(body) || firstValue(headers, "content-encoding") !== "gzip") return body;
  removePairs(headers, "content-length");
  return Object.assign(decodeContent([["content-encoding", "gzip"]], body), { [COMPRESSED]: body });
}

/** @type {(response: Response, coding: string, isEncoded: (body: Uint8Array) => boolean) => Promise<Response>} */
async function buffered(response, coding, isEncoded) {
  const taken = Reflect.get(response, TAKE_CONTENT).call(response);
  const content = (coding === "gzip" && taken[COMPRESSED]) || taken;
  const body = content instanceof Uint8Array ? content : await readAll(content);
  const copy = new Response(body.length === 0 ? null : body, { status: response.status, headers: response.headers });
  if (body.length > 0 && !isEncoded(body)) copy.headers.delete("content-encoding");
  return copy;
}

/**
 * Returns a Worker's response with a `content-encoding` that matches its body.
 *
 * @param {Response} response
 */
export function withActualEncoding(response) {
  const coding = combinedValue(pairsOfResponse(response), "content-encoding");
  if (coding === null) return response;
  const isEncoded = IS_ENCODED.get(coding);
  return isEncoded === undefined ? response : buffered(response, coding, isEncoded);
}
