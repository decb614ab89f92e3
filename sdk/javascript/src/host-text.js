// Converts text with the host's `text` interface, which is many times faster than the engine's own functions.

/// <reference path="./world.d.ts" />

import * as host from "shardloom:shard/text@0.1.0";
import { useCodec } from "./utf8.js";

/** Bytes per conversion. This is within every workload's limit on the arguments of an import. */
const SLICE_BYTES = 60_000;

/** @param {Uint8Array} bytes */
function decode(bytes) {
  if (bytes.length <= SLICE_BYTES) return host.decode(bytes) ?? undefined;
  const parts = [];
  for (let start = 0, end; start < bytes.length; start = end) {
    end = start + SLICE_BYTES;
    // A character has up to three continuation bytes, which stay in its slice.
    for (let count = 0; count < 3 && ((bytes[end] ?? 0) & 0xc0) === 0x80; count++) end++;
    const part = host.decode(bytes.subarray(start, end));
    if (typeof part !== "string") return undefined;
    parts.push(part);
  }
  return parts.join("");
}

const CODEC = { encodeSlice: host.encode, decode };

/**
 * Switches to the host's conversions with the first call, because the build has no host.
 *
 * @param {{ handle(request: unknown): unknown }} handler
 */
export function withHostText(handler) {
  return {
    /** @param {unknown} request */
    handle(request) {
      useCodec(CODEC);
      return handler.handle(request);
    },
  };
}
