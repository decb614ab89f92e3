// Checks options for the mistakes that plain JavaScript does not report.

/**
 * Rejects an unknown option. A call with a mistyped `idempotencyKey` could otherwise run twice.
 * @param {object} unknown The options that remain after the known ones.
 */
export function rejectUnknown(unknown) {
  const [name] = Object.keys(unknown);
  if (name !== undefined) throw new TypeError(`unknown option "${name}"`);
}

/**
 * Rejects a body that a retry could not send again.
 * @param {unknown} body
 */
export function checkBody(body) {
  if ([Symbol.asyncIterator, "getReader", "next"].some((method) => typeof Object(body)[method] === "function")) {
    throw new TypeError("the body must be a string or bytes: read a stream or iterator first");
  }
}

/** @param {unknown} timeout */
export function checkTimeout(timeout) {
  if (timeout !== undefined && Number.isNaN(Number(timeout))) {
    throw new TypeError(`timeout must be a number of milliseconds, got ${String(timeout)}`);
  }
}
