// The asynchronous context: which call the running code belongs to.

/**
 * @typedef {object} Frame
 * @property {import("./call.js").Call} [call] Undefined in top-level code, and in a synchronous component.
 * @property {ReadonlyMap<object, unknown> | undefined} [stores] The store of each `AsyncLocalStorage`.
 * @property {boolean} [isInStep] True in code that the body of a workflow step has started.
 * @property {import("./sql/transaction.js").Savepoint} [savepoint] The innermost SQL transaction around the running code.
 */

/**
 * Code that resumes after `await` or `then` gets the frame that was current when it was suspended. The engine
 * restores it in a component, and `testing/guest.js` in tests. Replace a frame instead of modifying it.
 *
 * `isHousekeeping` is true while timeouts that have outlived their call run. `housekeeping.js` sets `runOverdue`, so
 * that it is bundled only with `setTimeout`. Tests set `confirmStall`, because in Node.js more than the host can continue a
 * call, and `callerPlace`, because its stacks show the SDK.
 *
 * @type {{
 *   current: Frame,
 *   isHousekeeping: boolean,
 *   runOverdue?: () => boolean,
 *   confirmStall?: (fail: () => void) => () => void,
 *   callerPlace?: () => string | undefined,
 * }}
 */
export const context = { current: {}, isHousekeeping: false };

/** Returns the call of the running code. The code of a call in a series has joined the latest call of that series. */
export function owningCall() {
  const call = context.current.call;
  return call === undefined || call.series === undefined ? call : call.series.latest;
}
