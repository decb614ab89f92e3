// Types for the polyfill packages that have none. Each follows the Node.js module that it ports.

/// <reference types="node" />

declare module "assert/build/assert.js" {
  import assert from "node:assert";
  export default assert;
}

declare module "assert/build/internal/util/comparisons.js" {
  const comparisons: { isDeepStrictEqual(one: unknown, other: unknown): boolean };
  export default comparisons;
}

declare module "events/events.js" {
  import EventEmitter from "node:events";
  export default EventEmitter;
}

declare module "path-browserify" {
  import path from "node:path";
  export default path;
}

declare module "readable-stream/lib/stream.js" {
  import Stream from "node:stream";
  export default Stream;
}

declare module "string_decoder/lib/string_decoder.js" {
  import decoder from "node:string_decoder";
  export default decoder;
}

declare module "util/support/types.js" {
  import types from "node:util/types";
  export default types;
}
