// Replaces `exported.js` in the build of a module whose default export has a `fetch` method.

import { serveFetch } from "../fetch.js";
import { WRONG_ENTRY, isFetchExport } from "./exported.js";

/** @param {{ handler?: unknown, default?: unknown }} exports */
export function handlerOf(exports) {
  const found = exports.handler ?? exports.default;
  if (!isFetchExport(found)) throw new TypeError(WRONG_ENTRY);
  return serveFetch((request, env, context) => found.fetch(request, env, context));
}
