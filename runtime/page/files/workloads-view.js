// Workloads: what is deployed, its versions side by side, and what it says.

import { deleteState, pause, promote, resume, rollBack, undeploy } from "./actions.js";
import { read } from "./api.js";
import { applicationLink, applicationsOf } from "./application-names.js";
import { cluster } from "./cluster.js";
import { command, doing } from "./doing.js";
import { fill, list, make, say } from "./dom.js";
import { givenUpPart } from "./given-up-part.js";
import { logPart } from "./log-part.js";
import { objectList } from "./object-list.js";
import { versionCard } from "./version-card.js";
import { ago, clock, count, segment } from "./words.js";
import { workflowRuns } from "./workflow-runs.js";

/** @import { Workload, WorkloadDetails } from '../shapes.js' */

/** How often the versions are counted anew while they are shown: all nodes are asked. */
const COUNT_EVERY_MS = 2_000;

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function workloadsView(place, signal) {
  const names = make("nav", { class: "workload-groups", "aria-label": "Workloads" });
  const details = make("div", { class: "details" });
  const none = make(
    "div",
    { class: "card", hidden: true },
    make("p", {}, "No workloads deployed. To deploy one, run:"),
    command("shardloom deploy target/guests/counter.wasm"),
  );
  const failure = make("p", { class: "result bad", role: "status" });
  fill(place, make("h1", {}, "Workloads"), failure, none, names, details);
  let chosen = "";
  let shown = "";
  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());

  const show = () => {
    const workloads = cluster.workloads;
    const why = cluster.failures.get("workloads");
    say(failure, why ? `Cannot read the current workloads: ${why}.` : "");
    if (!workloads) return;
    none.hidden = workloads.length > 0;
    list(names, groupByApplication(workloads), ({ application }) => application, groupRow);
    const name = chosen || (workloads[0]?.name ?? "");
    const isDeployed = workloads.some((workload) => workload.name === name);
    for (const anchor of names.querySelectorAll("a")) {
      anchor.getAttribute("href") === `#workloads/${encodeURIComponent(name)}`
        ? anchor.setAttribute("aria-current", "true")
        : anchor.removeAttribute("aria-current");
    }
    if (shown === `${name} ${isDeployed}`) return;
    shown = `${name} ${isDeployed}`;
    open.abort();
    open = new AbortController();
    fill(details, isDeployed ? one(name, open.signal) : name && make("p", { class: "card" }, `${name} is not deployed.`));
  };
  cluster.watch(["workloads", "applications", "status"], show, signal);
  return (/** @type {string[]} */ [name = ""]) => {
    chosen = name;
    show();
  };
}

/** @typedef {{ application: string, workloads: Workload[] }} WorkloadGroup */

/**
 * Returns a group for each application, and then one without a name for all other workloads.
 *
 * @param {Workload[]} workloads
 * @returns {WorkloadGroup[]}
 */
function groupByApplication(workloads) {
  const groups = (cluster.applications ?? []).map((application) => ({
    application: application.name,
    workloads: workloads.filter(({ name }) => application.workloads.includes(name)),
  }));
  const grouped = new Set(groups.flatMap((group) => group.workloads));
  groups.push({ application: "", workloads: workloads.filter((workload) => !grouped.has(workload)) });
  return groups.filter((group) => group.workloads.length > 0);
}

/** @param {WorkloadGroup} first */
function groupRow({ application }) {
  const link = application && applicationLink(application, application);
  const title = make("p", { class: "note" }, link ? "Application " : "Other workloads", link);
  const names = make("ul", { class: "names" });
  const show = (/** @type {WorkloadGroup} */ { workloads }) => {
    title.hidden = !cluster.applications?.length;
    list(names, workloads, (workload) => workload.name, nameRow);
  };
  return { element: make("div", { class: "workload-group" }, title, names), show };
}

/**
 * Warns that the buttons of a workload do not change the rest of its application.
 *
 * @param {string} name
 * @param {AbortSignal} signal
 */
function membershipNote(name, signal) {
  const element = make("p", { class: "note" });
  let shown = "";
  const show = () => {
    const [application = ""] = applicationsOf(name);
    if (application === shown) return;
    shown = application;
    const parts = ["These buttons change only this workload. To roll back a whole release, open ", applicationLink(application, application), "."];
    fill(element, ...(application ? parts : []));
  };
  cluster.watch(["applications"], show, signal);
  return element;
}

/** @param {Workload} first */
function nameRow(first) {
  const facts = make("span", { class: "facts" });
  const element = make(
    "li",
    {},
    make("a", { href: `#workloads/${segment(first.name)}` }, make("strong", {}, first.name), facts),
  );
  const show = (/** @type {Workload} */ workload) => {
    const canary = workload.canary && `canary version ${workload.canary.version}`;
    const states = [workload.paused && "paused", fenceOf(workload.name) && "fenced"];
    say(facts, [`version ${workload.version}`, canary, ...states].filter(Boolean).join(" · "));
  };
  return { element, show };
}

/**
 * Returns the argument of `shardloom unfence`, if a write fence covers a workload.
 *
 * @param {string} name
 */
function fenceOf(name) {
  const fences = cluster.status?.fences;
  if (!fences) return undefined;
  return typeof fences.cluster === "number" ? "--cluster" : Object.hasOwn(fences.workloads, name) ? name : undefined;
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
function fencePart(name, signal) {
  const element = make("div", { class: "card trouble" });
  let shown = "";
  const show = () => {
    const fence = fenceOf(name) ?? "";
    element.hidden = !fence;
    if (fence === shown) return;
    shown = fence;
    const text = `${fence === name ? name : "The cluster"} is fenced: writes fail, and timers and messages wait.`;
    fill(element, make("p", { class: "bad" }, text), command(`shardloom unfence ${fence}`));
  };
  cluster.watch(["status"], show, signal);
  return element;
}

/**
 * One workload.
 *
 * @param {string} name
 * @param {AbortSignal} signal
 */
function one(name, signal) {
  const facts = make("p", { role: "status" }, "Loading…");
  const versions = make("div", { class: "versions" });
  const actions = make("div", { class: "remedies" });
  const endings = make("div", { class: "remedies" });
  const earlier = make("ul", { class: "plain" });
  const past = make(
    "details",
    { class: "card", hidden: true },
    make("summary", {}, make("h3", {}, "Previous versions")),
    earlier,
  );
  let known = "";
  const show = (/** @type {WorkloadDetails} */ workload) => {
    const current = workload.versions.find((version) => version.state === "current");
    const running = workload.versions.filter((version) => version.state !== "kept").reverse();
    const since = workload.counted_since_at_unix_ms;
    const missing = workload.not_counted_on.map((id) => cluster.nameOf(id)).join(", ");
    say(
      facts,
      [
        workload.paused && "Timers and messages are paused.",
        since && `Each node counts since the version change at ${clock(since)}, or since its own restart.`,
        missing && `The figures exclude all calls on ${missing} (no response).`,
      ]
        .filter(Boolean)
        .join(" "),
    );
    versions.classList.remove("stale");
    list(
      versions,
      running,
      (version) => `${version.version} ${version.state} ${workload.canary?.share} ${workload.shard_count}`,
      () => versionCard(workload, current),
    );
    const kept = workload.versions.filter((version) => version.state === "kept").reverse();
    past.hidden = kept.length === 0;
    const now = JSON.stringify([workload.version, workload.canary?.version, workload.paused, kept.length]);
    // The buttons stay as long as what they do makes sense, and with them what came of a click.
    if (now === known) return;
    known = now;
    const expect = workload.canary?.version ?? workload.version;
    fill(endings, doing(undeploy(name, expect)), doing(deleteState(name, expect)));
    fill(
      earlier,
      ...kept.map((version) =>
        make(
          "li",
          {},
          `Version ${version.version}, deployed ${version.deployed_at_unix_ms ? ago(version.deployed_at_unix_ms) : `at Raft index ${version.deployed}`}`,
          doing(rollBack(name, expect, version.version)),
        ),
      ),
    );
    const before = current?.before;
    const choices = workload.canary
      ? [promote(name, expect), rollBack(name, expect)]
      : [
          typeof before === "number" && kept.some((version) => version.version === before)
            ? rollBack(name, expect, before)
            : undefined,
        ];
    choices.push(workload.paused ? resume(name) : pause(name));
    fill(actions, ...choices.map((action) => action && doing(action)));
  };
  const ask = async () => {
    try {
      show(await read(`/v1/workloads/${segment(name)}`, { signal }));
    } catch (error) {
      if (signal.aborted) return;
      versions.classList.add("stale");
      say(facts, `These versions and figures may be outdated: ${error instanceof Error ? error.message : error}.`);
    }
  };
  ask();
  const timer = setInterval(() => document.hidden || ask(), COUNT_EVERY_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
  cluster.addEventListener("workloads", ask, { signal });
  return make(
    "div",
    {},
    make(
      "div",
      { class: "row spread" },
      make("h2", {}, name),
      make("a", { href: `#object/${segment(name)}` }, "Inspect an object"),
    ),
    fencePart(name, signal),
    facts,
    versions,
    make("div", { class: "card workload-actions" }, membershipNote(name, signal), actions),
    past,
    workflowRuns(name, signal),
    objectList(name, signal),
    givenUpPart(name, signal),
    logPart(name, signal),
    endPart(name, endings, signal),
  );
}

/**
 * What ends a workload, apart from what is done every day.
 *
 * @param {string} name
 * @param {HTMLElement} buttons
 * @param {AbortSignal} signal
 */
function endPart(name, buttons, signal) {
  const size = make("p");
  const open = async () => {
    try {
      const state = await read(`/v1/workloads/${segment(name)}/state`, { signal });
      const unread = state.unknown_shards > 0 ? ` ${count(state.unknown_shards, "shard")} could not be read.` : "";
      say(size, `State size: ${count(state.bytes, "byte")} on ${count(state.shards, "shard")}.${unread}`);
    } catch (error) {
      say(size, error instanceof Error ? error.message : "");
    }
  };
  return make(
    "details",
    { class: "card", toggle: open },
    make("summary", {}, make("h3", {}, "Remove workload")),
    size,
    buttons,
  );
}
