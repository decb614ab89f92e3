// `node:module`. Packages often call `createRequire` when they load, and use the result only for optional features.

import { withCode } from "./errors.js";

export const createRequire = () => (/** @type {string} */ name) => {
  throw withCode("MODULE_NOT_FOUND", new Error(`cannot load ${name} at run time: a Shardloom component contains only bundled modules`));
};
