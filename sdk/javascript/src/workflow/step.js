// The first argument of `run`. Invalid arguments stall the run, because a `catch` would take them for a failed step.

import { expectText } from "../bytes.js";
import { checkSignal, encodeArguments } from "../class/encoding.js";
import { errorText } from "./errors.js";
import { CALL_TIMEOUT_MS_DEFAULT } from "./limits.js";
import { DEFAULT_POLICY, checkedName, policyOf, timeoutTime, wakeTime } from "./options.js";
import { labelOf, never } from "./replay.js";

/**
 * @param {"do" | "compensation"} kind
 * @param {unknown[]} given A name, optional options, and a function.
 */
function withBody(kind, given) {
  const name = checkedName(given[0], "step");
  const options = given.length > 2 ? given[1] : undefined;
  const body = given.length > 2 ? given[2] : given[1];
  if (typeof body !== "function") throw new TypeError(`the last argument of ${labelOf({ kind, name })} must be a function, such as () => work()`);
  const policy = options === undefined ? DEFAULT_POLICY : policyOf(options, labelOf({ kind, name }));
  return { kind, name, body: { run: () => body(), policy } };
}

/**
 * @param {import("./replay.js").Replay} replay
 * @param {string} id The run's ID.
 */
export function stepApi(replay, id) {
  /** @type {(method: (given: unknown[]) => unknown) => (...given: unknown[]) => unknown} */
  const guarded = (method) => (...given) => {
    try {
      return method(given);
    } catch (error) {
      replay.stop(errorText(error));
      return never();
    }
  };

  /** @type {(target: unknown[], method: string, values: unknown[]) => unknown} */
  function call([first, workload, key, options], method, values) {
    const name = checkedName(first, "step");
    const label = labelOf({ kind: "call", name });
    checkSignal(method, values);
    const target = { workload: expectText(`the workload of ${label}`, workload), key: expectText(`the key of ${label}`, key) };
    return replay.step({ kind: "call", name, wakeAt: timeoutTime(options, label, CALL_TIMEOUT_MS_DEFAULT), call: { ...target, method, json: encodeArguments(values, method) } });
  }

  return {
    get key() {
      const { name, count } = replay.expectBody("step.key");
      return `${id}:${encodeURIComponent(name)}:${count}`;
    },
    get attempt() {
      return replay.expectBody("step.attempt").attempts;
    },
    do: guarded((given) => replay.passed("do", given[0]) ?? replay.step(withBody("do", given))),
    compensate: guarded((given) => replay.compensate(withBody("compensation", given))),
    patched: guarded(([name]) => replay.patched(checkedName(name, "step"))),
    sleep: guarded(([first, duration]) => {
      const name = checkedName(first, "step");
      return replay.step({ kind: "sleep", name, wakeAt: wakeTime(duration, `the second argument of ${labelOf({ kind: "sleep", name })}`) });
    }),
    waitFor: guarded(([first, options]) => {
      const name = checkedName(first, "signal");
      return replay.step({ kind: "wait", name, wakeAt: timeoutTime(options, labelOf({ kind: "wait", name })) });
    }),
    call: (/** @type {unknown[]} */ ...target) =>
      new Proxy({}, {
        get(_, method) {
          if (method === "then") return () => replay.stop("step.call has no method to call: write step.call(name, workload, key).method(arguments)");
          return typeof method === "string" ? guarded((values) => replay.passed("call", target[0]) ?? call(target, method, values)) : undefined;
        },
      }),
  };
}
