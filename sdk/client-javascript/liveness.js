// Distinguishes a long call from a node that hangs, by probing the node while the call waits.

/**
 * Probes a node once, and returns its fault, if any.
 * @param {string} origin
 * @param {number} timeoutMs
 * @returns {Promise<"hung" | "no-lease" | undefined>}
 */
export async function probeNode(origin, timeoutMs) {
  const timeout = AbortSignal.timeout(timeoutMs);
  try {
    // Any response will do, so the page does not need permission to read it.
    const response = await fetch(`${origin}/healthz`, { mode: "no-cors", cache: "no-store", signal: timeout });
    await response.body?.cancel();
    return response.headers.get("shardloom-lease") === "none" ? "no-lease" : undefined;
  } catch {
    // A node that is shutting down refuses new connections, but still finishes its calls.
    return timeout.aborted ? "hung" : undefined;
  }
}
