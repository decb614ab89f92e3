// The Encoding standard, without the legacy multi-byte encodings.

export { TextDecoder, TextDecoderStream, TextEncoder, TextEncoderStream } from "@exodus/bytes/encoding-lite.js";
