// Cloudflare compresses a response that has `content-encoding`. That is slow in an interpreter, so the header is removed instead.

import { decode } from "../../utf8.js";
import { Response } from "../../web/response.js";
import { readBody } from "../wire.js";

/**
 * Tests for bodies that are already encoded, by the program or by an origin server. Brotli has no signature, so only text
 * counts as not encoded.
 *
 * @type {Map<string | null, (body: Uint8Array) => boolean>}
 */
const IS_ENCODED = new Map([
  ["gzip", (body) => body[0] === 0x1f && body[1] === 0x8b],
  ["br", (body) => !/^[\P{Cc}\t\r\n]+$/u.test(decode(body) ?? "")],
]);

/** @type {(response: Response) => Promise<Response>} */
export async function withActualEncoding(response) {
  const isEncoded = IS_ENCODED.get(response.headers.get("content-encoding"));
  if (isEncoded === undefined) return response;
  const body = await readBody(response);
  const copy = new Response(body, { status: response.status, headers: response.headers });
  if (body !== null && !isEncoded(body)) copy.headers.delete("content-encoding");
  return copy;
}
