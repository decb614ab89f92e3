// The asynchronous context: which call the running code belongs to.

/**
 * @typedef {object} Frame
 * @property {import("./call.js").Call} [call] Undefined in top-level code, and in a synchronous component.
 * @property {ReadonlyMap<object, unknown> | undefined} [stores] The store of each `AsyncLocalStorage`.
 * @property {import("./sql/transaction.js").Savepoint} [savepoint] The innermost SQL transaction around the running code.
 */

/**
 * Code that resumes after `await` or `then` gets the frame that was current when it was suspended. `promises.js`
 * restores it in a component, and `testing/guest.js` in tests. Replace a frame instead of modifying it.
 *
 * `isHousekeeping` is true while timeouts that have outlived their call run. `housekeeping.js` sets `runOverdue`, so
 * that it is bundled only with `setTimeout`.
 *
 * @type {{ current: Frame, isHousekeeping: boolean, runOverdue?: () => boolean }}
 */
export const context = { current: {}, isHousekeeping: false };
