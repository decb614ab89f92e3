// `node:string_decoder`.

/// <reference path="./polyfills.d.ts" />

export { default } from "string_decoder/lib/string_decoder.js";
