// Errors with the `name` and `code` that Node.js gives them.

/**
 * @template {Error} E
 * @param {string} code
 * @param {E} error
 */
export function withCode(code, error) {
  return Object.assign(error, { code });
}

/** @param {AbortSignal} signal */
export function abortError(signal) {
  const error = new Error("The operation was aborted", { cause: signal.reason });
  return Object.assign(error, { name: "AbortError", code: "ABORT_ERR" });
}

/**
 * Returns the replacement of a function or class that a component cannot provide. It can be extended and
 * passed around, so a package that merely refers to it still loads. Calling it throws.
 *
 * @param {string} module
 * @param {string} name
 */
export function unsupported(module, name) {
  return function () {
    const advice = /^http[s2]?$/.test(module) && !/server/i.test(name) ? ": send requests with the global fetch" : "";
    const message = `${name} from node:${module} is not supported in a Shardloom component${advice}`;
    throw withCode("ERR_METHOD_NOT_IMPLEMENTED", new Error(message));
  };
}
