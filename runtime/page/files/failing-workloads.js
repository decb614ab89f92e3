// The workloads whose calls have failed in the last minute. The cluster's own health does not cover them.

import { applicationLink, applicationsOf } from "./application-names.js";
import { cluster } from "./cluster.js";
import { commandLine } from "./command-line.js";
import { command } from "./doing.js";
import { list, make, say } from "./dom.js";
import { count, number, segment } from "./words.js";

/** @import { WorkloadTraffic } from '../shapes.js' */

/** Returns them with the most errors first. */
export function failingWorkloads() {
  const workloads = cluster.failures.has("traffic") ? [] : (cluster.traffic?.workloads ?? []);
  return workloads.filter(({ errors }) => errors > 0).sort((a, b) => b.errors - a.errors);
}

/** @param {WorkloadTraffic} first */
export function failingRow({ name }) {
  const text = make("p");
  const link = make("a", { href: `#workloads/${segment(name)}` }, `View ${name}`);
  const logs = command(commandLine("logs", [name], { level: "error" }));
  const applications = make("div", { class: "row" });
  const element = make("li", { class: "card trouble" }, text, make("div", { class: "remedies" }, link, applications, logs));
  const applicationRow = (/** @type {string} */ application) => ({
    element: applicationLink(application, `View application ${application}`),
    show: () => {},
  });
  const show = (/** @type {WorkloadTraffic} */ { calls, errors }) => {
    say(text, `${name}: ${number(errors)} of ${count(calls, "call")} failed in the last minute.`);
    const names = applicationsOf(name);
    applications.hidden = names.length === 0;
    list(applications, names, String, applicationRow);
  };
  return { element, show };
}
