// The controls with which an admin resumes, signals or cancels a run.

import { doing } from "./doing.js";
import { fill, make } from "./dom.js";
import { segment } from "./words.js";

/** @import { Action } from './actions.js' */
/** @import { WorkflowRun } from '../shapes.js' */

export const FINISHED = ["completed", "failed", "cancelled"];

/**
 * @param {string} name the workload
 * @param {string} key
 * @param {() => void} after runs after a change
 * @returns {{ element: HTMLElement, show: (run: WorkflowRun, isStalled: boolean) => void }}
 */
export function workflowActions(name, key, after) {
  /** @type {(method: string, values?: unknown[], words?: string[]) => Omit<Action, 'label' | 'done'>} */
  const change = (method, values = [], words = []) => ({
    command: ["workflow", method],
    operands: [name, key, ...words],
    role: "admin",
    method: "POST",
    path: `/v1/workloads/${segment(name)}/workflow`,
    body: { key, method, arguments: values },
  });
  const resume = doing(
    {
      ...change("resume"),
      label: "Resume run",
      done: ({ changed }) => (changed ? `Run ${key} resumed.` : `Run ${key} has neither stalled nor failed.`),
    },
    { after },
  );
  const cancel = doing(
    {
      ...change("cancel"),
      label: "Cancel run",
      kind: "harm",
      question: () => `Run ${key} will end, and its compensations will run. This cannot be undone.`,
      done: ({ changed }) => (changed ? `Run ${key} cancelled.` : `Run ${key} had already finished.`),
    },
    { after },
  );

  const field = { autocomplete: "off", spellcheck: "false", autocapitalize: "off", input: showSend };
  const signalName = make("input", { ...field, id: "signal-name" });
  const signalValue = make("input", { ...field, id: "signal-value", value: "true" });
  const send = make("div");
  const signal = make(
    "div",
    { class: "row" },
    make("label", { for: "signal-name" }, "Signal"),
    signalName,
    make("label", { for: "signal-value" }, "Value (JSON)"),
    signalValue,
    send,
  );

  function showSend() {
    const [topic, json] = [signalName.value.trim(), signalValue.value];
    if (topic === "") return fill(send);
    let value;
    try {
      value = JSON.parse(json);
    } catch {
      // As a string, `False` would approve.
      return fill(send, make("p", { class: "bad" }, 'Enter JSON, such as true, false, 7 or "text".'));
    }
    /** @type {Action} */
    const action = {
      ...change("signal", [topic, value], [topic, json]),
      label: "Send signal",
      question: () => `Run ${key} will get the signal ${topic} with ${json}. This cannot be undone.`,
      done: ({ changed }) => (changed ? `Signal ${topic} sent.` : `Run ${key} had already finished.`),
    };
    fill(send, doing(action, { after, isShort: true }));
  }

  return {
    element: make("div", { class: "stack" }, resume, signal, cancel),
    show({ status }, isStalled) {
      resume.hidden = !isStalled && status !== "failed";
      signal.hidden = cancel.hidden = FINISHED.includes(status);
    },
  };
}
