// The list of a workload's workflow runs, with filters.

import { may, read } from "./api.js";
import { cell, fill, make, say, table } from "./dom.js";
import { saveInputs, savedState } from "./saved-inputs.js";
import { count, moment, segment } from "./words.js";

/** @import { WorkflowRun, WorkflowRuns } from '../shapes.js' */

/** Runs per page, which is about two screens. */
const PAGE_RUNS = 50;
/** Requests per page. Each examines 1,000 objects, so a filter without matches does not read them all unasked. */
const PAGE_REQUESTS_MAX = 10;
const STATUSES = ["any", "stalled", "running", "sleeping", "waiting", "completed", "failed", "cancelled"];
const COLUMNS = ["Run", "Status", "Version", "Updated", "Reason"];

/** @param {WorkflowRun} run */
export function statusText({ status, compensating, stall }) {
  return [status, compensating && "compensating", stall && "stalled"].filter(Boolean).join(", ");
}

/**
 * Returns a card that is hidden unless the workload has runs.
 *
 * @param {string} name the workload
 * @param {AbortSignal} signal
 */
export function workflowRuns(name, signal) {
  const options = STATUSES.map((value) => make("option", { value }, value));
  const status = make("select", { id: "run-status", change: () => void load() }, ...options);
  const version = make("input", { id: "run-version", type: "number", min: "1" });
  const prefix = make("input", { id: "run-prefix", autocomplete: "off", autocapitalize: "off" });
  saveInputs(name, status, version, prefix);
  // The saved filter may match no run, and must still be shown.
  const known = savedState(`runs ${name}`, { hasRuns: false });
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    void load();
  };
  const form = make(
    "form",
    { class: "row", submit },
    make("label", { for: "run-status" }, "Status"),
    status,
    make("label", { for: "run-version" }, "Version"),
    version,
    make("label", { for: "run-prefix" }, "Key prefix"),
    prefix,
    make("button", { type: "submit" }, "List runs"),
  );
  const runs = table("Workflow runs", COLUMNS);
  const note = make("p", { class: "note", role: "status" });
  const more = make("div");
  const title = make("h2", {}, "Workflow runs");
  const element = make("section", { class: "card runs", hidden: !known.hasRuns }, title, form, runs.element, note, more);
  let latestLoad = 0;

  const readFilter = () => ({
    status: ["any", "stalled"].includes(status.value) ? undefined : status.value,
    stalled: status.value === "stalled",
    version: version.value || undefined,
    prefix: prefix.value,
  });

  /** @param {string} [after] */
  async function load(after, filter = readFilter()) {
    const thisLoad = (latestLoad += 1);
    /** @type {WorkflowRun[]} */
    const found = [];
    let [next, unknownShards] = [after, 0];
    try {
      for (let requests = 0; requests < (element.hidden ? 1 : PAGE_REQUESTS_MAX); requests++) {
        const query = { ...filter, after: next, limit: PAGE_RUNS - found.length };
        /** @type {WorkflowRuns} */
        const page = await read(`/v1/workloads/${segment(name)}/workflows`, { query, signal });
        if (thisLoad !== latestLoad) return;
        found.push(...page.runs);
        [next, unknownShards] = [page.next ?? undefined, Math.max(unknownShards, page.unknown_shards)];
        if (next === undefined || found.length === PAGE_RUNS) break;
      }
    } catch (failure) {
      say(note, `Cannot list the runs: ${failure instanceof Error ? failure.message : String(failure)}`);
      return;
    }
    known.hasRuns ||= found.length > 0;
    element.hidden = !known.hasRuns;
    fill(runs.body, ...found.map((run) => runRow(name, run)));
    const missing = unknownShards > 0 ? ` The runs of ${count(unknownShards, "shard")} could not be read.` : "";
    say(note, `${count(found.length, "run")}.${missing}`);
    const button = make("button", { type: "button", click: () => void load(next, filter) }, "Next page");
    fill(more, next === undefined ? null : button);
  }

  if (may("admin")) void load();
  return element;
}

/**
 * @param {string} name
 * @param {WorkflowRun} run
 */
function runRow(name, run) {
  const contents = [
    make("a", { href: `#object/${segment(name)}/${encodeURIComponent(run.key)}` }, run.key),
    statusText(run),
    run.version?.toString(),
    run.updated_unix_ms ? moment(run.updated_unix_ms) : null,
    run.stall?.message ?? run.error,
  ];
  return make("tr", {}, ...COLUMNS.map((column, index) => cell(column, contents[index] ?? "–")));
}
