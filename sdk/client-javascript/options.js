// Checks options for the mistakes that plain JavaScript does not report.

/** Maximum number of different warnings, so that generated names cannot fill the memory or the log. */
const WARNINGS_MAX = 20;
/** @type {Set<string>} */
const warned = new Set();

/**
 * Logs each unknown option once.
 * @param {object} unknown The options that remain after the known ones.
 */
export function warnOfUnknown(unknown) {
  for (const name of Object.keys(unknown)) warnOnce(`ignoring the unknown option "${name}"`);
}

/** @param {string} message */
export function warnOnce(message) {
  if (warned.has(message) || warned.size >= WARNINGS_MAX) return;
  warned.add(message);
  console.warn(`shardloom: ${message}`);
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
