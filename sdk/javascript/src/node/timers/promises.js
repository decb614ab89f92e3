// `node:timers/promises`.

import { abortError } from "../errors.js";

/** @typedef {{ signal?: AbortSignal, ref?: boolean }} Options */

/**
 * @param {number} [delay] in milliseconds
 * @param {unknown} [value]
 * @param {Options} [options]
 */
function sleep(delay, value, { signal, ref = true } = {}) {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) throw abortError(signal);
    const abort = () => (clearTimeout(timeout), reject(signal && abortError(signal)));
    const timeout = setTimeout(() => (signal?.removeEventListener("abort", abort), resolve(value)), delay);
    if (!ref) timeout.unref();
    signal?.addEventListener("abort", abort, { once: true });
  });
}

export { sleep as setTimeout };

/** @type {(value?: unknown, options?: Options) => Promise<unknown>} */
export const setImmediate = (value, options) => sleep(0, value, options);

/** @type {(delay?: number, value?: unknown, options?: Options) => AsyncGenerator<unknown>} */
export async function* setInterval(delay, value, options) {
  for (;;) yield await sleep(delay, value, options);
}

export const scheduler = {
  /** @type {(delay: number, options?: Options) => Promise<unknown>} */
  wait: (delay, options) => sleep(delay, undefined, options),
  yield: () => sleep(0),
};
