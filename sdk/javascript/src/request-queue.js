// Queues a call's requests before they use host resources, so that a call can start thousands at once.

/** @typedef {import("./call.js").Call} Call */

/**
 * Maximum requests per call that the host has received and not yet answered. The host sends 64 at a time, and each one
 * that waits there occupies several entries of the instance's bounded resource table.
 */
const UNANSWERED_REQUESTS_MAX = 64;

/** @type {WeakMap<Call, { running: number, waiting: Set<() => void> }>} */
const queues = new WeakMap();

/**
 * Runs `send` as soon as the call has a free slot, in the order of arrival.
 *
 * @template T
 * @param {Call} call
 * @param {AbortSignal} signal
 * @param {() => Promise<T>} send
 */
export async function inTurn(call, signal, send) {
  const queue = queues.get(call) ?? { running: 0, waiting: new Set() };
  queues.set(call, queue);
  if (queue.running < UNANSWERED_REQUESTS_MAX) queue.running++;
  else {
    await new Promise((resolve, reject) => {
      const start = () => resolve(undefined);
      queue.waiting.add(start);
      signal.addEventListener("abort", () => queue.waiting.delete(start) && reject(signal.reason), { once: true });
    });
  }
  try {
    signal.throwIfAborted();
    // Like all of a call's requests, this one never settles once the call has ended.
    return await (call.hasEnded ? /** @type {Promise<never>} */ (new Promise(() => {})) : send());
  } finally {
    const [next] = queue.waiting;
    if (next === undefined) queue.running--;
    else {
      queue.waiting.delete(next);
      next();
    }
  }
}
