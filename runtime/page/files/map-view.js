// The map: nodes and their shards, what moves, and what would.

import { cluster } from "./cluster.js";
import { fill, list, make, say } from "./dom.js";
import { nodePanel } from "./node-panel.js";
import { planPart } from "./plan-part.js";
import { shardTable } from "./shard-table.js";
import { Tiles } from "./tiles.js";
import { whyPanel } from "./why-panel.js";
import { bytes, count, span } from "./words.js";

/** @import { Move, MoveProgress } from '../shapes.js' */

/** Moves under way that are listed. */
const MOVES_MAX = 12;

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function mapView(place, signal) {
  const tiles = new Tiles(signal);
  const number = make("input", {
    id: "shard",
    type: "number",
    min: 0,
    step: 1,
    inputmode: "numeric",
    required: true,
  });
  const find = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    location.hash = `#map/${number.value}`;
  };
  const finder = make(
    "form",
    { class: "row", submit: find },
    make("label", { for: "shard" }, "Shard"),
    number,
    make("button", { type: "submit" }, "Explain placement"),
  );
  const side = make("aside", {
    class: "card panel",
    hidden: true,
    tabindex: "-1",
    "aria-label": "Details",
    keydown: leave,
  });
  fill(
    place,
    make("div", { class: "row spread" }, make("h1", {}, "Map"), finder),
    legend(),
    tiles.element,
    movesPart(signal),
    planPart((shards) => tiles.plan(shards), signal),
    shardTable(signal),
    side,
  );
  cluster.watch(
    ["shards"],
    () => number.setAttribute("max", String(Math.max(0, cluster.shards.rows.length - 1))),
    signal,
  );

  /** @param {KeyboardEvent} event */
  function leave(event) {
    if (event.key === "Escape") location.hash = "#map";
  }

  let open = new AbortController();
  signal.addEventListener("abort", () => open.abort());
  return (/** @type {string[]} */ [kind, id]) => {
    open.abort();
    open = new AbortController();
    side.hidden = !kind;
    place.classList.toggle("has-panel", Boolean(kind));
    tiles.choose(kind && kind !== "node" ? Number(kind) : -1);
    if (!kind) return;
    const close = make("a", { class: "close", href: "#map", "aria-label": "Close details" }, "×");
    fill(
      side,
      close,
      kind === "node" ? nodePanel(id ?? "", open.signal) : whyPanel(Number(kind), open.signal),
    );
    side.focus({ preventScroll: true });
  };
}

/** What the colours mean. */
function legend() {
  const entries = {
    shard: "available",
    moving: "moving",
    lost: "unavailable",
    fresh: "recently moved",
    planned: "planned move",
  };
  const items = Object.entries(entries).map(([colour, text]) => make("li", { class: colour }, text));
  return make("ul", { class: "legend", "aria-label": "Legend" }, ...items);
}

/**
 * The moves under way, with their progress.
 *
 * @param {AbortSignal} signal
 */
function movesPart(signal) {
  const summary = make("p");
  const bar = make("progress", { max: 1, class: "total", "aria-label": "All moves" });
  const rows = make("ul", { class: "moves" });
  const element = make("section", { class: "card" }, make("h2", {}, "Moves in progress"), summary, bar, rows);
  const show = () => {
    const moves = cluster.status?.moves;
    element.hidden = !moves || moves.in_flight + moves.waiting === 0;
    if (!moves) return;
    const { progress } = moves;
    const total = progress ? progress.bytes_copied + progress.bytes_left : 0;
    const waiting = moves.waiting > 0 ? `, ${count(moves.waiting, "shard")} queued` : "";
    const copies = progress && total > 0 ? ` ${describeCopies(progress)}` : "";
    say(summary, `${count(moves.in_flight, "shard")} moving${waiting}.${copies}`);
    bar.hidden = total === 0;
    if (progress && total > 0) bar.value = progress.bytes_copied / total;
    list(rows, moves.list.slice(0, MOVES_MAX), (move) => `${move.shard} ${move.to} ${move.gains}`, moveRow);
  };
  cluster.watch(["status"], show, signal);
  return element;
}

/** @param {MoveProgress} progress */
function describeCopies({ bytes_copied, bytes_left, bytes_per_second, seconds_left }) {
  const amounts = `${bytes(bytes_copied)} copied, ${bytes(bytes_left)} left`;
  if (seconds_left === null || seconds_left === undefined) return `${amounts}.`;
  return `${amounts}: about ${span(seconds_left)} at ${bytes(bytes_per_second)}/s.`;
}

/** @param {Move} first */
function moveRow(first) {
  const bar = make("progress", { max: 1, "aria-label": `Shard ${first.shard}` });
  const text = make("span");
  const where =
    first.from === first.to
      ? `new replica on ${first.gains.map((id) => cluster.nameOf(id)).join(", ")}`
      : `${cluster.nameOf(first.from)} → ${cluster.nameOf(first.to)}`;
  const element = make(
    "li",
    {},
    make("a", { href: `#map/${first.shard}` }, `Shard ${first.shard}`),
    ` ${where} `,
    bar,
    text,
  );
  const show = (/** @type {Move} */ move) => {
    bar.value = move.whole_bytes > 0 ? move.sent_bytes / move.whole_bytes : 0;
    const left = move.seconds_left;
    say(text, left === null || left === undefined ? cluster.named(move.why) : `${span(left)} left`);
  };
  return { element, show };
}
