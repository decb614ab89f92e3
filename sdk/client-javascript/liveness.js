// Distinguishes a long call from a node that hangs, by probing the node while the call waits.

/** Interval between probes, and the timeout of each. A hung node is detected within a call's default timeout. */
const PROBE_MS = 5000;

/**
 * Probes a node until `stop` is called. `signal` is aborted if the node does not respond.
 * @param {string} origin
 */
export function watchNode(origin) {
  const hung = new AbortController();
  const stopped = new AbortController();
  let timer = setTimeout(probe, PROBE_MS);

  async function probe() {
    if ((await probeNode(origin, PROBE_MS, stopped.signal)) === "hung") return hung.abort(new Error("the node stopped responding"));
    if (!stopped.signal.aborted) timer = setTimeout(probe, PROBE_MS);
  }

  return {
    signal: hung.signal,
    stop() {
      clearTimeout(timer);
      stopped.abort();
    },
  };
}

/**
 * Probes a node once, and returns its fault, if any.
 * @param {string} origin
 * @param {number} timeoutMs
 * @param {AbortSignal} [stopped]
 * @returns {Promise<"hung" | "no-lease" | undefined>}
 */
export async function probeNode(origin, timeoutMs, stopped) {
  const timeout = AbortSignal.timeout(timeoutMs);
  try {
    // Any response will do, so the page does not need permission to read it.
    const signal = stopped ? AbortSignal.any([timeout, stopped]) : timeout;
    const response = await fetch(`${origin}/healthz`, { mode: "no-cors", cache: "no-store", signal });
    await response.body?.cancel();
    return response.headers.get("shardloom-lease") === "none" ? "no-lease" : undefined;
  } catch {
    // A node that is shutting down refuses new connections, but still finishes its calls.
    return timeout.aborted ? "hung" : undefined;
  }
}
