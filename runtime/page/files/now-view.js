// Now: what is wrong and what helps, how calls fare, and what has happened.

import { may } from "./api.js";
import { busiestPart } from "./busiest-part.js";
import { chart } from "./chart.js";
import { cluster } from "./cluster.js";
import { command, doing } from "./doing.js";
import { cell, fill, list, make, say, table } from "./dom.js";
import { failingRow, failingWorkloads } from "./failing-workloads.js";
import { movedShards, story, told } from "./happenings.js";
import { troubleOf } from "./remedies.js";
import { tokensPart } from "./tokens-part.js";
import { ago, clock, count, latency, moment, number, percent, rate, segment, span } from "./words.js";

/** @import { Action } from './actions.js' */
/** @import { Happening, Status, TrafficMoment } from '../shapes.js' */

/** Events that are shown. */
const NEWS_MAX = 30;

/** What is newer has the time of day, what is older has its age. */
const CLOCK_MS_MAX = 12 * 3600 * 1000;

const VERDICTS = {
  ok: "Cluster is healthy",
  degraded: "Degraded: a node is down",
  down: "Down: calls are failing",
  unknown: "Cluster status unknown",
};

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function nowView(place, signal) {
  const title = make("h1", {}, "Loading cluster status…");
  const facts = make("p");
  const verdict = make("section", { class: "card verdict", "aria-live": "polite" }, title, facts);
  const troubles = make("ul", { class: "troubles", "aria-label": "Warnings" });
  const failing = make("ul", { class: "troubles", "aria-label": "Failing workloads" });
  const traffic = trafficPart();
  const news = make("ol", { class: "news" });
  const happened = make("section", { class: "card" }, make("h2", {}, "Events"), news);
  const busiest = make("section", { class: "card" }, make("h2", {}, "Busiest"), busiestPart(signal));
  const tokens = may("admin") && tokensPart(signal);
  fill(place, verdict, troubles, failing, traffic.element, busiest, happened, tokens);

  const showStatus = () => {
    const failure = cluster.failures.get("status");
    const status = failure ? null : cluster.status;
    if (!status && !failure) return;
    const { health, text } = verdictOf(status);
    verdict.dataset.health = health;
    say(title, text);
    say(facts, status ? factsOf(status) : `Cannot read the status: ${failure}.`);
    list(troubles, status?.warnings ?? [], unchanging, troubleRow);
    list(failing, failingWorkloads(), (workload) => workload.name, failingRow);
    document.title = `${status?.health === "ok" ? "" : `${health}: `}Overview – Shardloom`;
  };
  const showNews = () => {
    list(
      news,
      story(cluster.happenings).slice(0, NEWS_MAX),
      (event) => `${event.index} ${event.type}`,
      newsRow,
    );
  };
  cluster.watch(["status", "workloads", "traffic"], showStatus, signal);
  cluster.watch(["traffic"], traffic.show, signal);
  cluster.watch(["happened", "status"], showNews, signal);
}

/** @param {Status | null} status */
function verdictOf(status) {
  const health = status?.health ?? "unknown";
  if (health !== "ok") return { health, text: VERDICTS[/** @type {keyof typeof VERDICTS} */ (health)] ?? VERDICTS.unknown };
  const failing = failingWorkloads().length;
  if (failing > 0) return { health: "care", text: `Available, with errors in ${count(failing, "workload")}` };
  if (status?.warnings.length || cluster.failures.has("traffic")) return { health: "care", text: "Available, with warnings" };
  return { health, text: cluster.traffic ? VERDICTS.ok : "Available" };
}

/** @param {Status} status */
function factsOf(status) {
  const live = status.nodes.filter((node) => node.state !== "silent").length;
  const { served, total } = status.shards;
  const moves = status.moves.in_flight + status.moves.waiting;
  return [
    `${live} of ${count(status.nodes.length, "node")} reachable`,
    `${number(served)} of ${count(total, "shard")} available`,
    status.leader ? `leader: ${cluster.nameOf(status.leader)}` : "no leader",
    status.fault_tolerance && `tolerates ${count(status.fault_tolerance.node_failures, "node failure")}`,
    moves > 0 && `${count(moves, "shard")} moving`,
    status.canaries.length > 0 && `${count(status.canaries.length, "canary", "canaries")} running`,
  ]
    .filter(Boolean)
    .join(" · ");
}

/** A warning without what counts on, so that its buttons stay while it does. */
function unchanging(/** @type {string} */ warning) {
  return warning.replaceAll(/ for \d+ (?:s|min|h|days?)(?: \d+ min)?/g, "");
}

/** @param {string} first */
function troubleRow(first) {
  const since = make("strong", { class: "since" });
  const text = make("p");
  const { actions, commands, links } = troubleOf(first);
  const rest = commands.filter(
    (one) => !actions.some((action) => one.startsWith(`shardloom ${action.command[0]} ${action.command[1]}`)),
  );
  const remedies = make(
    "div",
    { class: "remedies" },
    ...actions.map((action) => doing(action)),
    ...links.map((link) => make("a", { href: link.href }, link.label)),
    ...rest.map((one) => command(one)),
  );
  const element = make("li", { class: "card trouble" }, since, text, remedies);
  const show = (/** @type {string} */ warning) => {
    const trouble = troubleOf(warning);
    say(since, trouble.since ? `For ${trouble.since}` : "");
    fill(text, ...worded(trouble.text, actions));
  };
  return { element, show };
}

/**
 * What is wrong, with its commands as such; in place of one that has a button stands what the button says.
 *
 * @param {string} text
 * @param {Action[]} actions
 */
function worded(text, actions) {
  const parts = `${text.charAt(0).toUpperCase()}${text.slice(1)}.`
    .replace(/ for \d+ \w+(?: \d+ min)?(?=[,:])/, "")
    .split("`");
  return parts.map((part, place) => {
    const action = actions.find((one) => part.startsWith(`shardloom ${one.command[0]} ${one.command[1]}`));
    if (place % 2 === 0) return part;
    return action
      ? make("em", {}, action.label.charAt(0).toLowerCase() + action.label.slice(1))
      : make("code", {}, part);
  });
}

/** @param {Happening} first */
function newsRow(first) {
  const text = make("span");
  const at = first.at_unix_ms;
  const when = make("time", { title: at ? moment(at) : `Raft index ${first.index}` });
  const shards = make("pre");
  const moves = make("details", { class: "moved" }, make("summary", {}, "List shards"), shards);
  const element = make("li", {}, when, make("div", {}, text, first.moves && moves));
  const show = (/** @type {Happening} */ event) => {
    const { text: words, tone } = told(event);
    element.className = tone;
    say(text, words);
    say(shards, movedShards(event).join("\n"));
    const isNew = Date.now() - (at ?? 0) < CLOCK_MS_MAX;
    say(when, !at ? "–" : isNew ? clock(at) : ago(at));
  };
  return { element, show };
}

/** How calls fare, over all nodes. */
function trafficPart() {
  let every = 1;
  const perSecond = (/** @type {number} */ value) => rate(value / every);
  /** @type {import('./chart.js').Line<TrafficMoment>[]} */
  const counted = [{ name: "calls/s", of: (moment) => moment.calls }];
  const calls = chart("Calls", counted, perSecond);
  const slow = chart(
    "Latency",
    [
      { name: "p50", of: (/** @type {TrafficMoment} */ moment) => moment.p50_ms },
      { name: "p99", of: (moment) => moment.p99_ms },
    ],
    latency,
  );
  const wrong = chart(
    "Errors",
    [
      { name: "failed", of: (/** @type {TrafficMoment} */ moment) => moment.errors },
      { name: "rejected", of: (moment) => moment.refused },
    ],
    number,
  );
  const { element: rows, body } = table("Workloads in the last minute", [
    "Workload",
    "Calls/s",
    "Error rate",
    "p50",
    "p99",
  ]);
  const note = make("p", { class: "note" });
  const table_ = make("section", { class: "card" }, make("h2", {}, "Workloads (last minute)"), rows, note);
  const gaps = make("section", { class: "card bad", role: "status" });
  const element = make("div", { class: "traffic" }, gaps, calls.element, slow.element, wrong.element, table_);
  const show = () => {
    const { traffic } = cluster;
    const failure = cluster.failures.get("traffic");
    const missing = traffic?.not_counted_on.map((id) => cluster.nameOf(id)).join(", ");
    const incomplete = missing ? `These figures exclude all calls on ${missing} (no response).` : "";
    say(gaps, failure ? `Current traffic is unknown: ${failure}.` : incomplete);
    gaps.hidden = !failure && !missing;
    table_.hidden = Boolean(failure);
    if (!traffic) return;
    every = traffic.every_seconds;
    for (const one of [calls, slow, wrong]) one.show(traffic.moments, Boolean(failure));
    list(
      body,
      traffic.workloads,
      (workload) => workload.name,
      (first) => {
        const cells = ["Calls/s", "Error rate", "p50", "p99"].map((head) =>
          cell(head),
        );
        const name = make("a", { href: `#workloads/${segment(first.name)}` }, first.name);
        return {
          element: make("tr", {}, make("th", { scope: "row" }, name), ...cells),
          show(workload) {
            const failed = workload.calls > 0 ? workload.errors / workload.calls : 0;
            const texts = [
              rate(workload.calls / 60),
              percent(failed),
              latency(workload.p50_ms),
              latency(workload.p99_ms),
            ];
            cells.forEach((one, place) => say(one, texts[place] ?? ""));
          },
        };
      },
    );
    rows.hidden = traffic.workloads.length === 0;
    const seen = traffic.moments.length * every;
    say(note, rows.hidden ? "No workloads deployed." : seen < 60 ? `Based on ${span(seen)} of data.` : "");
  };
  return { element, show };
}
