// The Applications view: an application's workloads, errors and releases, with one rollback for all of them.

import { read } from "./api.js";
import { applicationLink, splitName } from "./application-names.js";
import { callsPart } from "./application-calls.js";
import { cluster } from "./cluster.js";
import { command } from "./doing.js";
import { fill, list, make, say } from "./dom.js";
import { releaseActions } from "./release-actions.js";
import { releaseTable } from "./release-table.js";
import { count, segment } from "./words.js";

/** @import { Application, WorkloadDetails } from '../shapes.js' */

/** The pause between two refreshes, in milliseconds. Each requests the statistics of every workload from all nodes. */
const REFRESH_MS = 2_000;

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function applicationsView(place, signal) {
  const names = make("ul", { class: "names" });
  const details = make("div", { class: "details" });
  const failure = make("p", { class: "result bad", role: "status" });
  const empty = make(
    "div",
    { class: "card", hidden: true },
    make("p", {}, "No application has a release. To deploy a gateway with its workloads, run this in its directory:"),
    command("shardloom deploy ."),
  );
  fill(place, make("h1", {}, "Applications"), failure, empty, make("nav", { "aria-label": "Applications" }, names), details);
  let selected = "";
  let shown = "";
  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());

  const show = () => {
    const { applications } = cluster;
    const error = cluster.failures.get("applications");
    say(failure, error ? `Cannot read the current applications: ${error}.` : "");
    if (!applications) return;
    empty.hidden = applications.length > 0;
    // A new application must not replace the one whose button the operator is about to press.
    selected ||= applications[0]?.name ?? "";
    list(names, applications, ({ name }) => name, (application) => nameRow(application, () => selected));
    const isDeployed = applications.some(({ name }) => name === selected);
    if (shown === `${selected} ${isDeployed}`) return;
    shown = `${selected} ${isDeployed}`;
    open.abort();
    open = new AbortController();
    const missing = selected && make("p", { class: "card" }, `${selected} is not a deployed application.`);
    fill(details, isDeployed ? applicationPart(selected, open.signal) : missing);
  };
  cluster.watch(["applications"], show, signal);
  return (/** @type {string[]} */ [name = ""]) => {
    selected = name;
    show();
  };
}

/**
 * @param {Application} first
 * @param {() => string} selectedName
 */
function nameRow({ name }, selectedName) {
  const facts = make("span", { class: "facts" });
  const link = applicationLink(name, make("strong", {}, name), facts);
  const show = (/** @type {Application} */ application) => {
    link.ariaCurrent = name === selectedName() ? "true" : null;
    say(facts, summary(application).join(" · "));
  };
  return { element: make("li", {}, link), show };
}

/** @param {Application} application */
function summary({ release, canary, modified }) {
  const parts = [`release ${release}`, canary && `canary release ${canary}`, modified.length > 0 && "modified"];
  return parts.filter(Boolean);
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
function applicationPart(name, signal) {
  const facts = make("p");
  const status = make("p", { class: "result", role: "status" }, "Loading…");
  const [actions, calls, releases] = [releaseActions(), callsPart(), releaseTable()];
  const content = make("div", { class: "application", hidden: true }, actions.element, ...calls.elements, releases.element);
  const { base, environment } = splitName(name);
  let pending = new AbortController();
  let timer = 0;

  async function refresh() {
    pending.abort();
    pending = new AbortController();
    const until = AbortSignal.any([signal, pending.signal]);
    try {
      /** @type {Application} */
      const application = await read(`/v1/applications/${segment(name)}`, { signal: until });
      const place = environment ? `Environment ${environment}` : "Default environment";
      say(facts, [place, count(application.workloads.length, "workload"), ...summary(application)].join(" · "));
      // The rollback must not wait for statistics, which an unreachable node delays.
      actions.show(application);
      releases.show(application);
      content.hidden = false;
      const results = await Promise.allSettled(application.workloads.map((workload) => readWorkload(workload, until)));
      until.throwIfAborted();
      calls.show(application, results);
      content.classList.remove("stale");
      say(status, "");
    } catch (error) {
      if (until.aborted) return;
      content.classList.add("stale");
      say(status, `These releases and figures may be outdated: ${error instanceof Error ? error.message : error}.`);
    }
    schedule();
  }

  function schedule() {
    clearTimeout(timer);
    timer = setTimeout(() => (document.hidden ? schedule() : refresh()), REFRESH_MS);
  }

  refresh();
  signal.addEventListener("abort", () => clearTimeout(timer));
  cluster.addEventListener("applications", refresh, { signal });
  return make("div", {}, make("h2", {}, environment ? `${base} (${environment})` : base), facts, status, content);
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<WorkloadDetails>}
 */
function readWorkload(name, signal) {
  return read(`/v1/workloads/${segment(name)}`, { signal });
}
