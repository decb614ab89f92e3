// Starts the message of a failure with its code, which the node removes. `docs/design/classes.md` defines the codes.

/** @typedef {{ tag: string, val: string, reason?: "denied" | "unknown-method" }} Rejection */

/** Other messages of a method need no code, because a node cannot mistake them for a rejection. */
const AMBIGUOUS = /^\[shardloom:|^not authorized to | method "/;

/**
 * @param {unknown} error A rejection, or the exception of a call that traps.
 * @returns {never}
 */
function addCode(error) {
  const { tag, val, reason } = /** @type {Rejection} */ (Object(error));
  if (error instanceof Error || typeof val !== "string" || (reason === undefined && !AMBIGUOUS.test(val))) throw error;
  throw { tag, val: `[shardloom:${reason ?? "method"}] ${val}` };
}

/**
 * @template Request, Reply
 * @param {{ handle(request: Request): Reply | Promise<Reply> }} handler
 * @returns {{ handle(request: Request): Reply | Promise<Reply> }}
 */
export function withFailureCodes(handler) {
  return {
    handle(request) {
      try {
        const reply = handler.handle(request);
        return reply instanceof Promise ? reply.catch(addCode) : reply;
      } catch (error) {
        return addCode(error);
      }
    },
  };
}
