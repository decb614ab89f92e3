// The Encoding standard, without the legacy multi-byte encodings.
// The build of a shard function keeps all statements of this module, so it has only exports.

export { TextDecoderStream, TextEncoderStream } from "@exodus/bytes/encoding-lite.js";

export { TextDecoder, TextEncoder } from "./text-classes.js";
