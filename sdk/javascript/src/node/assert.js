// `node:assert`.

/// <reference path="./polyfills.d.ts" />

export { default } from "assert/build/assert.js";
