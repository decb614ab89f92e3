// `node:path`, with POSIX rules.

/// <reference path="./polyfills.d.ts" />

export { default } from "path-browserify";
