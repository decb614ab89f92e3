// Runs a card's on-demand requests, and reports their progress.

import { Failure } from "./api.js";
import { make, say } from "./dom.js";

/**
 * Returns a status line and a function that runs an action. The line shows the summary that the action returns, or
 * its error. Each action cancels the previous one, so a slow response cannot replace a newer one.
 *
 * @param {AbortSignal} signal
 * @param {() => void} clear removes the previous result after an error
 */
export function loader(signal, clear) {
  const status = make("p", { class: "result", role: "status" });
  let pending = new AbortController();

  /** @param {(until: AbortSignal) => Promise<string>} action */
  async function load(action) {
    pending.abort();
    pending = new AbortController();
    const until = AbortSignal.any([signal, pending.signal]);
    status.classList.remove("bad");
    say(status, "Loading…");
    try {
      say(status, await action(until));
    } catch (error) {
      if (until.aborted) return;
      clear();
      status.classList.toggle("bad", !(error instanceof Failure && error.code === "not-found"));
      say(status, error instanceof Error ? error.message : String(error));
    }
  }

  return { status, load };
}
