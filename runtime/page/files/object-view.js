// One object: where it is, what it keeps, what waits for it, its last calls; and calling it.

import { may, read } from "./api.js";
import { callPart } from "./call-part.js";
import { cluster } from "./cluster.js";
import { commandLine } from "./command-line.js";
import { databasePart } from "./database-part.js";
import { command } from "./doing.js";
import { beginning, cell, fill, list, make, say, table } from "./dom.js";
import { waitingRows } from "./given-up-part.js";
import { objectWorkload } from "./object-support.js";
import { restorePoints } from "./restore-points.js";
import { sqlPrompt } from "./sql-prompt.js";
import { ago, bytes, count, latency, moment, segment } from "./words.js";
import { workflowPart } from "./workflow-part.js";

/** @import { LastCall, ObjectPlace, Objects, Rows } from '../shapes.js' */

/** How often the last calls are read again. */
const CALLS_EVERY_MS = 3_000;
/** Keys that are offered while somebody types. */
const OFFERED_MAX = 20;
/** Letters that are shown of each key and value of its state: there may be a thousand rows. */
const SHOWN_MAX = 500;

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function objectView(place, signal) {
  const workload = make("select", { id: "workload", change: offer });
  const offered = make("datalist", { id: "keys" });
  const key = make("input", {
    id: "key",
    list: "keys",
    autocomplete: "off",
    spellcheck: "false",
    autocapitalize: "off",
    input: offer,
  });
  const choose = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    location.hash = `#object/${segment(workload.value)}/${encodeURIComponent(key.value)}`;
  };
  const form = make(
    "form",
    { class: "card row", submit: choose },
    make("label", { for: "workload" }, "Workload"),
    workload,
    make("label", { for: "key" }, "Key"),
    key,
    offered,
    make("button", { type: "submit", class: "do" }, "Inspect"),
  );
  const found = make("div", { class: "found" });
  fill(place, make("h1", {}, "Object"), form, found);

  let wanted = "";
  cluster.watch(
    ["workloads"],
    () => {
      const names = (cluster.workloads ?? []).map(({ name }) => name);
      list(
        workload,
        names,
        (name) => name,
        (name) => ({ element: make("option", { value: name }, name), show: () => {} }),
      );
      if (names.includes(wanted)) workload.value = wanted;
    },
    signal,
  );

  /** Offers keys that begin like what is typed. */
  async function offer() {
    if (!may("admin") || !workload.value) return;
    try {
      /** @type {Objects} */
      const { objects } = await read(`/v1/workloads/${segment(workload.value)}/objects`, {
        query: { prefix: key.value, limit: OFFERED_MAX },
        signal,
      });
      fill(offered, ...objects.map((object) => make("option", { value: object })));
    } catch {
      // A workload whose keys are no objects has none to offer.
      fill(offered);
    }
  }

  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());
  return (/** @type {string[]} */ [name = "", id]) => {
    open.abort();
    open = new AbortController();
    wanted = name;
    if (name) workload.value = name;
    if (id === undefined) {
      fill(found);
      key.focus({ preventScroll: true });
      offer();
      return;
    }
    key.value = id;
    showWhileDeployed(found, name, id, open.signal);
  };
}

/**
 * @param {HTMLElement} place
 * @param {string} name
 * @param {string} key
 * @param {AbortSignal} signal
 */
function showWhileDeployed(place, name, key, signal) {
  /** @type {boolean | undefined} */
  let wasDeployed;
  let shown = new AbortController();
  const show = () => {
    const isDeployed = cluster.workloads?.some((workload) => workload.name === name);
    if (isDeployed === wasDeployed) return;
    wasDeployed = isDeployed;
    shown.abort();
    shown = new AbortController();
    if (isDeployed) fill(place, ...parts(name, key, AbortSignal.any([signal, shown.signal])));
    else fill(place, make("p", { class: "card" }, `${name} is not deployed.`));
  };
  cluster.watch(["workloads"], show, signal);
}

/**
 * @param {string} name
 * @param {string} key
 * @param {AbortSignal} signal
 */
function parts(name, key, signal) {
  const calls = placePart(name, key, signal);
  const workflow = workflowPart(name, key, signal);
  return [
    workflow.element,
    calls.element,
    callPart(name, key, () => {
      if (may("admin")) calls.show();
      workflow.refresh();
    }),
    statePart(name, key, signal),
    databasePart(name, key, signal),
    objectWorkload(name) && sqlPrompt(name, key, signal),
    objectWorkload(name) && restorePoints(name, key, signal),
    waitingPart(name, key, signal),
  ];
}

/**
 * Where an object is, and its last calls.
 *
 * @param {string} name
 * @param {string} key
 * @param {AbortSignal} signal
 */
function placePart(name, key, signal) {
  const where = make("p", { role: "status" }, "Loading…");
  const { element: rows, body } = table("Recent calls", ["Time", "Method", "Result", "Duration", "Version"]);
  const note = make("p", { class: "note" });
  const show = async () => {
    try {
      /** @type {ObjectPlace} */
      const found = await read(`/v1/workloads/${segment(name)}/object`, { query: { key }, signal });
      const owner = found.owner
        ? make("a", { href: `#map/node/${found.owner}` }, cluster.nameOf(found.owner))
        : "no node";
      fill(
        where,
        "Located on ",
        make("a", { href: `#map/${found.shard}` }, `shard ${found.shard}`),
        ", owned by ",
        owner,
        ".",
      );
      list(body, found.calls, (call) => `${call.at_unix_ms} ${call.number}`, callRow);
      rows.hidden = found.calls.length === 0;
      say(
        note,
        found.not_told ??
          (rows.hidden ? "No recent calls. The owner keeps only the latest calls, in memory." : ""),
      );
    } catch (error) {
      if (!signal.aborted) fill(where, error instanceof Error ? error.message : "");
    }
  };
  if (may("admin")) {
    show();
    const timer = setInterval(() => document.hidden || show(), CALLS_EVERY_MS);
    signal.addEventListener("abort", () => clearInterval(timer));
  } else {
    say(where, "Viewing an object's location and state requires the admin role.");
    rows.hidden = true;
  }
  return {
    element: make(
      "section",
      { class: "card" },
      make("h2", {}, key || "(empty key)"),
      where,
      make("h3", {}, "Recent calls"),
      rows,
      note,
    ),
    show,
  };
}

/**
 * What is said in place of the method, by what the call came of.
 *
 * @type {Record<string, (method: string) => string>}
 */
const CAUSES = {
  client: (method) => method || "–",
  timer: (name) => `timer ${name}`,
  message: () => "message",
  change: () => "manual change",
};

/** @param {LastCall} call */
function callRow(call) {
  const when = cell("Time");
  const outcome = cell("Result", call.outcome === "ok" ? "OK" : call.outcome);
  outcome.classList.toggle("bad", call.outcome !== "ok");
  const element = make(
    "tr",
    { title: moment(call.at_unix_ms) },
    when,
    cell("Method", CAUSES[call.cause]?.(call.method) ?? call.method),
    outcome,
    cell("Duration", latency(call.took_ms)),
    cell("Version", String(call.version)),
  );
  return { element, show: () => say(when, ago(call.at_unix_ms)) };
}

/**
 * What an object keeps. Nobody sees it by chance: it is asked for, and that is in the audit.
 *
 * @param {string} name
 * @param {string} key
 * @param {AbortSignal} signal
 */
function statePart(name, key, signal) {
  const { element: rows, body } = table("Object state", ["Key", "Value"]);
  const note = make("p", { class: "result", role: "status" });
  const button = make(
    "button",
    { type: "button", class: "do", disabled: !may("admin"), click: () => show() },
    "Load state",
  );
  const more = make("button", { type: "button", hidden: true }, "Load more");
  rows.hidden = true;
  const show = async (/** @type {string} */ after = "") => {
    try {
      /** @type {Rows} */
      const found = await read(`/v1/workloads/${segment(name)}/rows`, {
        query: { key, after: after || undefined, summarize_sql: true },
        signal,
      });
      if (!after) fill(body);
      body.append(...found.rows.map(stateRow));
      if (found.database) body.append(databaseRow(found.database));
      const all = body.childElementCount;
      rows.hidden = all === 0;
      more.hidden = !found.next;
      more.onclick = () => show(found.next ?? "");
      note.classList.remove("bad");
      say(note, all === 0 ? "No state stored." : `${count(all, "row")} loaded.`);
    } catch (error) {
      if (signal.aborted) return;
      note.classList.add("bad");
      say(note, error instanceof Error ? error.message : "");
    }
  };
  const about = may("admin") ? "Reads are recorded in the audit log." : "Requires the admin role.";
  return make(
    "section",
    { class: "card" },
    make("h2", {}, "State"),
    make("div", { class: "row" }, button, make("span", { class: "note" }, about)),
    command(commandLine("state", [name, key])),
    note,
    rows,
    more,
  );
}

/** @param {Rows['rows'][number]} row */
function stateRow(row) {
  const key = beginning(row.key, SHOWN_MAX, "key.txt");
  const value = beginning(row.value, SHOWN_MAX, "value.txt");
  return make(
    "tr",
    {},
    cell("Key", row.bucket ? `${row.bucket} / ` : "", key.shown, key.rest),
    cell("Value", make("code", {}, value.shown), value.rest),
  );
}

/** @param {NonNullable<Rows['database']>} database */
function databaseRow(database) {
  const summary = `SQL database, ${bytes(database.used_bytes)} in use`;
  return make("tr", {}, cell("Key", "$sql"), cell("Value", summary));
}

/**
 * @param {string} name
 * @param {string} key
 * @param {AbortSignal} signal
 */
function waitingPart(name, key, signal) {
  if (!may("admin")) return null;
  const waiting = waitingRows(name, { key }, signal);
  const again = make("button", { type: "button", click: waiting.show }, "Refresh");
  waiting.show();
  return make(
    "section",
    { class: "card" },
    make("div", { class: "row spread" }, make("h2", {}, "Timers and messages"), again),
    waiting.element,
  );
}
