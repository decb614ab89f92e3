// What a workload's components log and print, on all nodes, as it comes.

import { lines } from "./api.js";
import { cluster } from "./cluster.js";
import { command } from "./doing.js";
import { make, say } from "./dom.js";
import { saveInputs } from "./saved-inputs.js";
import { clock, count, quoted } from "./words.js";

/** Lines that are shown; older ones go. */
const LINES_MAX = 500;
/** Lines that each node tells of those before. */
const TAIL = 100;

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function logPart(name, signal) {
  const rows = make("ol", { class: "log", tabindex: "0", "aria-label": `Logs for ${name}` });
  const note = make("p", { class: "note", role: "status" });
  const search = make("input", { id: "log-search", type: "search", autocomplete: "off", spellcheck: "false" });
  saveInputs(name, search);
  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());
  const toggle = () => {
    open.abort();
    rows.replaceChildren();
    if (!details.open) return;
    open = new AbortController();
    follow(open.signal);
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    toggle();
  };
  const follow = async (/** @type {AbortSignal} */ until) => {
    try {
      const containing = search.value || undefined;
      const query = { workload: name, containing, tail: TAIL, follow: true, everywhere: true };
      say(note, "Loading…");
      const stream = await lines("/v1/logs", { query, signal: until });
      say(note, containing ? "No matching lines yet." : "No logs yet.");
      for await (const line of stream) if (line && !until.aborted) add(JSON.parse(line));
      say(note, "The log stream ended. Select Search to reconnect.");
    } catch (error) {
      if (!until.aborted) say(note, `Log stream failed: ${error instanceof Error ? error.message : error}`);
    }
  };
  /** @param {any} news a line, or what is said in place of some */
  const add = (news) => {
    const isAtEnd = rows.scrollHeight - rows.scrollTop - rows.clientHeight < 30;
    const row = news.message === undefined ? gap(news) : lineOf(news);
    let before = rows.lastElementChild;
    // Each node tells its own lines, in order.
    while (before && Number(before.getAttribute("data-at")) > news.at_ms) before = before.previousElementSibling;
    if (before) before.after(row);
    else rows.prepend(row);
    if (rows.childElementCount > LINES_MAX) rows.firstElementChild?.remove();
    if (isAtEnd) rows.scrollTop = rows.scrollHeight;
    say(note, "");
  };
  const details = make(
    "details",
    { class: "card", toggle },
    make("summary", {}, make("h3", {}, "Logs")),
    make(
      "form",
      { class: "row", submit },
      make("label", { for: search.id }, "Containing"),
      search,
      make("button", { type: "submit" }, "Search"),
    ),
    note,
    rows,
    command(`shardloom logs ${quoted(name)} --follow`),
  );
  return details;
}

/** @param {any} line */
function lineOf(line) {
  const where = `${cluster.nameOf(line.node)}, ${line.gateway ? "gateway" : `shard ${line.shard}`}`;
  const dropped = line.dropped > 0 ? ` (${count(line.dropped, "earlier line")} dropped)` : "";
  return make(
    "li",
    { class: line.level, "data-at": String(line.at_ms) },
    make("time", { title: where }, clock(line.at_ms)),
    make("span", { class: "where" }, where),
    make("span", {}, line.context ? `${line.context}: ` : "", about(line.failure), line.message, dropped),
  );
}

/** What has failed, as far as the visitor is told. @param {any} failure */
function about(failure) {
  if (!failure) return "";
  const { key, method, tries, given_up } = failure;
  const known = [key && `key ${key}`, method, tries && `attempt ${tries}`, given_up && "dead letter"]
    .filter(Boolean);
  return known.length > 0 ? `[${known.join(", ")}] ` : "";
}

/** @param {any} news */
function gap(news) {
  const who = cluster.nameOf(news.node);
  return make(
    "li",
    { class: "gap" },
    news.missing
      ? `${who}: ${news.missing}`
      : `${count(news.missed, "line")} from ${who} dropped (log rate too high)`,
  );
}
