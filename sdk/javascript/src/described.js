// Formats a thrown value for the log.

/** Maximum causes to log for one error. It also ends a cycle. */
const CAUSES_MAX = 8;

const MEMORY_ADVICE = "the instance needs more memory than the workload's limit `memory_bytes` allows, or than the node has free";

/**
 * Returns the message and stack of an error, followed by those of its causes.
 *
 * @param {unknown} error
 */
export function described(error) {
  if (!(error instanceof Error)) return `thrown: ${formatLink(error)}`;
  const chain = [/** @type {unknown} */ (error)];
  for (const link of chain) {
    if (!(link instanceof Error)) continue;
    for (const cause of link instanceof AggregateError ? [link.cause, ...link.errors] : [link.cause]) {
      if (cause !== undefined && chain.length <= CAUSES_MAX && !chain.includes(cause)) chain.push(cause);
    }
  }
  return chain.map(formatLink).join("\ncaused by: ");
}

/** @param {unknown} link */
function formatLink(link) {
  if (link instanceof Error) {
    const isOutOfMemory = link.name === "InternalError" && link.message === "out of memory";
    // The stack starts with the name and message that the error had when it was created.
    const frames = `\n${link.stack}`.match(/\n {4}at .*/g)?.filter((frame) => !`${link}`.includes(frame)) ?? [];
    return `${link}${isOutOfMemory ? `: ${MEMORY_ADVICE}` : ""}${frames.join("")}`;
  }
  try {
    return typeof link === "object" ? JSON.stringify(link) : String(link);
  } catch {
    return "an object that cannot be serialized";
  }
}
