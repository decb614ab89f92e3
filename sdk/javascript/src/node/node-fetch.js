// Replaces version 3 of the package `node-fetch`, which needs TCP sockets. Version 2 has such a build for browsers.

import { unsupported } from "./errors.js";

export { FetchError } from "../fetch-error.js";
export { Blob, File } from "../web/blob.js";
export { FormData } from "../web/form.js";
export { Headers } from "../web/headers.js";
export { Request } from "../web/request.js";
export { Response } from "../web/response.js";

/** @type {typeof fetch} */
export default (input, init) => fetch(input, init);

/** @param {number} status */
export const isRedirect = (status) => [301, 302, 303, 307, 308].includes(status);

export class AbortError extends Error {
  /**
   * `fetch` rejects with the signal's reason, which is a `DOMException` by default.
   *
   * @override
   * @param {unknown} error
   */
  static [Symbol.hasInstance](error) {
    return error instanceof Error && error.name === "AbortError";
  }

  /** @override */
  name = "AbortError";
}

export const blobFrom = /* @__PURE__ */ unsupported("fs", "stat");
export const blobFromSync = /* @__PURE__ */ unsupported("fs", "statSync");
export { blobFrom as fileFrom, blobFromSync as fileFromSync };
