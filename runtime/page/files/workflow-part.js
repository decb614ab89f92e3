// The status and steps of an object that is a workflow run.

import { Failure, may, read } from "./api.js";
import { commandLine } from "./command-line.js";
import { command } from "./doing.js";
import { beginning, cell, fill, list, make, say, table } from "./dom.js";
import { ago, count, latency, moment, segment, span } from "./words.js";
import { FINISHED, workflowActions } from "./workflow-actions.js";
import { statusText } from "./workflow-runs.js";

/** @import { WorkflowDetails, WorkflowStep } from '../shapes.js' */

/** Delay between reads of an unfinished run, in milliseconds. Short enough to follow its steps. */
const REFRESH_MS = 1_000;
/** Characters shown of the input and of the result. Laying out a whole megabyte would block the page. */
const VALUE_CHARS_MAX = 2_000;
/** Durations from this many milliseconds are shown without fractions of a second. */
const LONG_STEP_MS = 60_000;
const COLUMNS = ["Step", "Kind", "Status", "Attempts", "Started", "Duration", "Error"];

/** @type {Record<string, string>} the meaning of an unfinished step's wake time, by its status */
const WAKE_LABELS = { retrying: "next attempt", sleeping: "wakes", waiting: "times out" };

/**
 * Returns a card that is hidden unless the object is a run, and a function that reads the run again.
 *
 * @param {string} name the workload
 * @param {string} key
 * @param {AbortSignal} signal
 * @returns {{ element: HTMLElement, refresh: () => void }}
 */
export function workflowPart(name, key, signal) {
  const status = make("p", { role: "status" });
  const error = make("p", { class: "result" });
  const problem = make("p", { class: "result bad" });
  const actions = workflowActions(name, key, () => void refresh());
  const signals = make("p", { class: "note" });
  const steps = table("Workflow steps", COLUMNS);
  const values = make("div", { class: "stack" });
  const readError = make("p", { class: "result bad", role: "status" });
  const element = make(
    "section",
    { class: "card workflow", hidden: true },
    make("h2", {}, "Workflow run"),
    status,
    error,
    problem,
    steps.element,
    signals,
    actions.element,
    make(
      "div",
      { class: "row" },
      make("button", { type: "button", click: () => void loadValues() }, "Load input and result"),
      make("span", { class: "note" }, "Reads of these values are recorded in the audit log."),
    ),
    values,
    command(commandLine("workflow show", [name, key])),
    readError,
  );
  let timeout = 0;
  let latestRead = 0;

  /**
   * @param {boolean} withValues
   * @returns {Promise<WorkflowDetails>}
   */
  const readRun = (withValues) =>
    read(`/v1/workloads/${segment(name)}/workflow`, { query: { key, values: withValues }, signal });

  async function refresh() {
    clearTimeout(timeout);
    if (signal.aborted || !may("admin")) return;
    const thisRead = (latestRead += 1);
    if (!document.hidden) {
      try {
        const details = await readRun(false);
        if (thisRead !== latestRead) return;
        show(details);
        if (FINISHED.includes(details.run.status) && !details.run.compensating) return;
      } catch (failure) {
        if (thisRead !== latestRead) return;
        if (failure instanceof Failure && failure.status >= 400 && failure.status < 500) {
          // The object is not a run, or it was erased.
          element.hidden = true;
          return;
        }
        showReadError(failure);
      }
    }
    timeout = window.setTimeout(() => void refresh(), REFRESH_MS);
  }

  /** @param {WorkflowDetails} details */
  function show(details) {
    const { run } = details;
    element.hidden = false;
    say(readError, "");
    const started = run.started_unix_ms ? ` Started ${moment(run.started_unix_ms)}.` : "";
    const isFinished = FINISHED.includes(run.status);
    const finished = isFinished && run.updated_unix_ms ? ` Finished ${moment(run.updated_unix_ms)}.` : "";
    say(status, `Status: ${statusText(run)}.${started}${finished}`);
    const isCancelled = run.status === "cancelled";
    error.classList.toggle("bad", !isCancelled);
    say(error, run.error ? `${isCancelled ? "Reason" : "Error"}: ${run.error}` : "");
    say(problem, describeProblem(details));
    actions.show(run, Boolean(run.stall) || details.is_timer_missing);
    steps.element.hidden = details.steps.length === 0;
    list(steps.body, [...details.steps.entries()], ([index]) => String(index), stepRow);
    const pending = details.signals.map((pendingSignal) => pendingSignal.name).join(", ");
    const more = details.more_signals > 0 ? `, and ${details.more_signals} more` : "";
    say(signals, pending && `Pending signals: ${pending}${more}`);
  }

  async function loadValues() {
    try {
      const details = await readRun(true);
      const result = details.run.status === "completed" ? valueBlock("Result", details.result) : [];
      fill(values, ...valueBlock("Input", details.input), ...result);
    } catch (failure) {
      showReadError(failure);
    }
  }

  /** @param {unknown} failure */
  function showReadError(failure) {
    say(readError, `Cannot read the run: ${failure instanceof Error ? failure.message : String(failure)}`);
  }

  void refresh();
  return { element, refresh: () => void refresh() };
}

/**
 * Explains why a run makes no progress, or returns an empty string.
 *
 * @param {WorkflowDetails} details
 */
function describeProblem({ run, timer, is_paused: isPaused, is_timer_missing: isTimerMissing }) {
  const paused = isPaused ? "The workload's timers are paused. " : "";
  if (run.stall) return `${paused}The run is stalled (${run.stall.code}): ${run.stall.message}`;
  if (isTimerMissing) return `${paused}The run is stalled, because its timer was deleted.`;
  const error = timer?.trouble ?? "no error was recorded";
  if (timer && timer.tries > 0) return `${paused}The turn failed ${count(timer.tries, "time")}: ${error}`;
  return paused;
}

/** Creates a table row that is updated in place, so that selected text stays selected. */
function stepRow() {
  const cells = COLUMNS.map((column) => cell(column));
  const element = make("tr", {}, ...cells);
  const show = (/** @type {[number, WorkflowStep]} */ [, step]) => {
    const texts = stepTexts(step);
    for (const [index, stepCell] of cells.entries()) say(stepCell, texts[index] ?? "–");
    element.classList.toggle("bad", step.status === "failed" || step.stalled);
  };
  return { element, show };
}

/** @param {WorkflowStep} step */
function stepStatus({ kind, status, stalled, timed_out: hasTimedOut, wake_unix_ms: wake }) {
  if (stalled) return "stalled";
  if (hasTimedOut) return "timed out";
  if (kind === "compensation" && status === "waiting") return "registered";
  if (kind === "compensation" && status === "cancelled") return "not run";
  return wake && WAKE_LABELS[status] ? `${status}, ${WAKE_LABELS[status]} ${ago(wake)}` : status;
}

/**
 * Returns a step's text for each of the columns.
 *
 * @param {WorkflowStep} step
 * @returns {(string | null | undefined)[]}
 */
function stepTexts(step) {
  const { started_unix_ms: started, finished_unix_ms: finished } = step;
  const ms = started && finished ? finished - started : undefined;
  return [
    step.count > 0 ? `${step.name} #${step.count + 1}` : step.name,
    step.kind,
    stepStatus(step) + (step.skipped ? ", skipped" : ""),
    step.attempts > 0 ? String(step.attempts) : null,
    started ? moment(started) : null,
    ms !== undefined && ms >= LONG_STEP_MS ? span(ms / 1000) : latency(ms),
    step.error,
  ];
}

/**
 * @param {string} title
 * @param {unknown} value
 */
function valueBlock(title, value) {
  const json = JSON.stringify(value ?? null, null, 2);
  const { shown, rest } = beginning(json, VALUE_CHARS_MAX, `${title.toLowerCase()}.json`);
  return [make("h3", {}, title), make("pre", { tabindex: "0", "aria-label": title }, shown), rest];
}
