// The calls of an application: its errors by workload and method, and the totals of each workload.

import { cluster } from "./cluster.js";
import { cell, list, make, say, table } from "./dom.js";
import { ago, number, percent, segment } from "./words.js";

/** @import { Application, WorkloadDetails } from '../shapes.js' */

/** @typedef {{ workload: string, key: string, values: string[], hasErrors: boolean }} StatisticsRow */

const ERROR_COLUMNS = ["Method", "Version", "Calls", "Errors", "Counted since"];
const WORKLOAD_COLUMNS = ["Version", "Calls", "Errors", "Errors in the last minute"];

export function callsPart() {
  const errors = statisticsTable("Errors by workload and method", ERROR_COLUMNS);
  const workloads = statisticsTable("Workloads of the application", WORKLOAD_COLUMNS);
  const [errorNote, workloadNote] = [make("p", { class: "note" }), make("p", { class: "note" })];
  const errorCard = make("section", { class: "card" }, make("h3", {}, "Errors"), errors.element, errorNote);
  const workloadCard = make("section", { class: "card" }, make("h3", {}, "Workloads"), workloads.element, workloadNote);

  /**
   * @param {Application} application
   * @param {PromiseSettledResult<WorkloadDetails>[]} results one for each of its workloads
   */
  const show = (application, results) => {
    const details = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
    const failing = errorRows(details);
    errors.show(failing);
    const failures = results.flatMap((result, index) =>
      result.status === "rejected" ? [`${application.workloads[index]} is not included: ${result.reason.message}.`] : [],
    );
    const missing = [...new Set(details.flatMap((workload) => workload.not_counted_on))].map((id) => cluster.nameOf(id));
    const notes = [
      failing.length === 0 && "No errors.",
      "Each node counts since the workload's last version change, or since its own restart.",
      missing.length > 0 && `The figures exclude all calls on ${missing.join(", ")} (no response).`,
      ...failures,
    ];
    say(errorNote, notes.filter(Boolean).join(" "));
    workloads.show(details.map((workload) => workloadRow(application, workload)));
    const former = application.former_workloads;
    const formerText = former.length > 0 ? ` Still deployed, but no longer in the release: ${former.join(", ")}.` : "";
    say(workloadNote, `The last minute's errors appear with a delay of up to 15 seconds.${formerText}`);
  };
  return { elements: [errorCard, workloadCard], show };
}

/**
 * Returns the methods that have failed, with the most errors first.
 *
 * @param {WorkloadDetails[]} workloads
 * @returns {StatisticsRow[]}
 */
function errorRows(workloads) {
  const methods = workloads.flatMap((workload) =>
    workload.versions.flatMap((version) => version.methods.map((counts) => ({ workload, version, ...counts }))),
  );
  const failing = methods.filter(({ errors }) => errors > 0).sort((a, b) => b.errors - a.errors);
  return failing.map(({ workload, version, method, calls, errors }) => ({
    workload: workload.name,
    key: JSON.stringify([workload.name, version.version, method]),
    values: [
      method,
      `${version.version}${version.state === "canary" ? " (canary)" : ""}`,
      number(calls),
      `${number(errors)} (${percent(errors / calls)})`,
      workload.counted_since_at_unix_ms ? ago(workload.counted_since_at_unix_ms) : "–",
    ],
    hasErrors: true,
  }));
}

/**
 * @param {Application} application
 * @param {WorkloadDetails} workload
 * @returns {StatisticsRow}
 */
function workloadRow(application, { name, version, versions, canary, paused }) {
  const total = (/** @type {'calls' | 'errors'} */ field) => versions.reduce((sum, counts) => sum + counts[field], 0);
  const states = [
    version,
    name === application.name && "gateway",
    canary && `canary ${canary.version} on ${canary.share}`,
    application.modified.includes(name) && "modified",
    paused && "paused",
  ];
  const traffic = cluster.failures.has("traffic") ? undefined : cluster.traffic;
  const recent = traffic?.workloads.find((workload) => workload.name === name);
  return {
    workload: name,
    key: name,
    values: [states.filter(Boolean).join(" · "), number(total("calls")), number(total("errors")), recent ? number(recent.errors) : "–"],
    hasErrors: total("errors") > 0,
  };
}

/**
 * A table whose rows start with a link to their workload.
 *
 * @param {string} caption
 * @param {string[]} columns
 */
function statisticsTable(caption, columns) {
  const { element, body } = table(caption, ["Workload", ...columns]);
  const createRow = (/** @type {StatisticsRow} */ { workload }) => {
    const cells = columns.map((column) => cell(column));
    const link = make("a", { href: `#workloads/${segment(workload)}` }, workload);
    const show = (/** @type {StatisticsRow} */ { values, hasErrors }) => {
      cells.forEach((target, index) => say(target, values[index] ?? ""));
      cells[columns.indexOf("Errors")]?.classList.toggle("bad", hasErrors);
    };
    return { element: make("tr", {}, make("th", { scope: "row" }, link), ...cells), show };
  };
  const show = (/** @type {StatisticsRow[]} */ rows) => {
    element.hidden = rows.length === 0;
    list(body, rows, ({ key }) => key, createRow);
  };
  return { element, show };
}
