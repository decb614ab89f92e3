// The map: nodes and their shards, what moves, and what would.

import { cluster } from "./cluster.js";
import { fill, list, make, say } from "./dom.js";
import { nodePanel } from "./node-panel.js";
import { planPart } from "./plan-part.js";
import { nodesOfPool, nodesWithoutPool } from "./shard-map.js";
import { shardTable } from "./shard-table.js";
import { Tiles } from "./tiles.js";
import { whyPanel } from "./why-panel.js";
import { bytes, count, span } from "./words.js";

/** @import { Move, MoveProgress, Pool } from '../shapes.js' */
/** @import { TileScope } from './tiles.js' */

/** Moves under way that are listed. */
const MOVES_MAX = 12;
/** Pools beyond this number start collapsed, because each open pool has a canvas for each of its nodes. */
const OPEN_POOLS_MAX = 8;

/**
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export function mapView(place, signal) {
  const tiles = new PoolTiles(signal);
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

/** The tiles of the whole cluster: one grid, or one for each pool if there are several. */
class PoolTiles {
  element = make("div", { class: "pools" });
  /** @type {Map<Tiles, AbortController>} */
  #grids = new Map();
  /** @type {number[]} */
  #planned = [];
  #chosen = -1;

  /** @param {AbortSignal} signal */
  constructor(signal) {
    signal.addEventListener("abort", () => this.#closeAll());
    /** @type {(() => void) | undefined} */
    let showPools;
    const show = () => {
      if (cluster.hasPools) {
        showPools ??= this.#groupByPool();
        showPools();
      } else if (showPools || this.#grids.size === 0) {
        showPools = undefined;
        this.#closeAll();
        fill(this.element, this.#open({ nodes: allNodes }).element);
      }
    };
    cluster.watch(["status", "shards"], show, signal);
  }

  /** @param {number[]} shards The shards that a plan would move. */
  plan(shards) {
    this.#planned = shards;
    for (const grid of this.#grids.keys()) grid.plan(shards);
  }

  /** @param {number} shard The shard to highlight, or -1. */
  choose(shard) {
    this.#chosen = shard;
    for (const grid of this.#grids.keys()) grid.choose(shard);
  }

  /** Replaces the single grid with a section for each pool. Returns a function that updates the sections. */
  #groupByPool() {
    this.#closeAll();
    const sections = make("div", { class: "pools" });
    const nodes = () => nodesWithoutPool(cluster.pools, allNodes(), cluster.shards.rows);
    const heading = make("h2", {}, "Nodes in no pool");
    const unused = make("section", { class: "pool" }, heading, this.#open({ nodes }).element);
    fill(this.element, sections, unused);
    return () => {
      const pools = [...cluster.pools].sort((a, b) => Number(b.name === "default") - Number(a.name === "default"));
      list(
        sections,
        pools,
        (pool) => pool.name,
        (pool) => this.#section(pool, pools.indexOf(pool) < OPEN_POOLS_MAX),
      );
      unused.hidden = nodes().length === 0;
    };
  }

  /**
   * @param {Pool} pool
   * @param {boolean} open
   */
  #section(pool, open) {
    const nodes = () => nodesOfPool(pool, allNodes(), cluster.shards.rows);
    /** @type {Tiles | undefined} */
    let grid;
    const toggle = () => {
      if (element.open && element.isConnected) {
        grid ??= this.#open({ pool: pool.name, nodes });
        element.append(grid.element);
      } else if (grid) {
        this.#close(grid);
        grid = undefined;
      }
    };
    const facts = make("span", { class: "note" });
    const summary = make("summary", {}, make("h2", {}, `Pool ${pool.name}`), " ", facts);
    const element = make("details", { class: "pool", open, toggle }, summary);
    const show = (/** @type {Pool} */ latest) => {
      pool = latest;
      const labels = Object.entries(pool.labels).map(([key, value]) => `${key}=${value}`).join(", ");
      const parts = [count(pool.shard_count, "shard"), count(pool.replicas, "replica"), labels || "all nodes"];
      if (pool.nodes.length === 0) parts.push("no matching active node");
      say(facts, parts.join(" · "));
    };
    return { element, show };
  }

  /** @param {TileScope} scope */
  #open(scope) {
    const controller = new AbortController();
    const grid = new Tiles(scope, controller.signal);
    this.#grids.set(grid, controller);
    grid.plan(this.#planned);
    grid.choose(this.#chosen);
    return grid;
  }

  /** @param {Tiles} grid */
  #close(grid) {
    this.#grids.get(grid)?.abort();
    this.#grids.delete(grid);
    grid.element.remove();
  }

  #closeAll() {
    for (const grid of this.#grids.keys()) this.#close(grid);
  }
}

function allNodes() {
  return cluster.status?.nodes ?? [];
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
