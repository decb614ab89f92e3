// The content codings of responses, for `fetch` and for stubs.

import { encode } from "#engine";

import { firstValue, removePairs, setPair } from "../header-pairs.js";
import { decompressor } from "./compression.js";
import { combinedValue } from "./headers.js";

/** @import { ChunkSource, Content } from "../chunks.js" */
/** @import { Pairs } from "./headers.js" */

/** The compression format of each coding that the SDK can decode. */
const FORMATS = new Map([["gzip", "gzip"], ["x-gzip", "gzip"], ["deflate", "deflate"]]);
/** @type {[string, string]} */
const IDENTITY = ["accept-encoding", "identity"];

/**
 * Makes a request ask for an uncompressed response, unless it lists only codings that can be decoded. A browser's list
 * is replaced instead of shortened, because decompression is slow in an interpreter.
 *
 * @param {Pairs} pairs
 */
export function limitAcceptedCodings(pairs) {
  const codings = combinedValue(pairs, "accept-encoding")?.split(",");
  if (!codings?.every(isDecodable)) setPair(pairs, IDENTITY);
}

/** @param {string} item A coding with an optional weight. */
function isDecodable(item) {
  const coding = item.split(";")[0]?.trim().toLowerCase() ?? "";
  return coding === "identity" || FORMATS.has(coding);
}

/**
 * Returns the decoded content of a response. If it was compressed, this removes `content-encoding` and `content-length`,
 * which would be wrong in a response that the handler forwards.
 *
 * @template {string | Content} T
 * @param {Pairs} pairs
 * @param {T} content
 * @param {(message: string) => Error} [errorOf] Creates the error for invalid data.
 * @returns {T | ChunkSource}
 */
export function decodeContent(pairs, content, errorOf = (message) => new TypeError(message)) {
  if (firstValue(pairs, "content-encoding") === undefined) return content;
  const format = FORMATS.get(combinedValue(pairs, "content-encoding")?.toLowerCase() ?? "");
  if (format === undefined) return content;
  removePairs(pairs, "content-encoding");
  removePairs(pairs, "content-length");
  return decompress(sourceOfContent(content), format, errorOf);
}

/** @type {(content: string | Content) => ChunkSource} */
export function sourceOfContent(content) {
  if (typeof content !== "string" && !(content instanceof Uint8Array)) return content;
  const chunks = content.length === 0 ? [] : [typeof content === "string" ? encode(content) : content];
  return { read: async () => chunks.pop() ?? null, cancel() {} };
}

/** @type {(source: ChunkSource, format: string, errorOf: (message: string) => Error) => ChunkSource} */
function decompress(source, format, errorOf) {
  /** @type {Uint8Array[]} */
  const chunks = [];
  const push = decompressor(format, (chunk) => chunks.push(chunk));
  let hasInput = false;
  let hasEnded = false;
  return {
    async read() {
      while (chunks.length === 0 && !hasEnded) {
        const chunk = await source.read();
        hasEnded = chunk === null;
        hasInput ||= !hasEnded;
        try {
          if (hasInput) push(chunk);
        } catch (error) {
          source.cancel();
          throw errorOf(/** @type {Error} */ (error).message);
        }
      }
      return chunks.shift() ?? null;
    },
    cancel: () => source.cancel(),
  };
}
