// The nodes as tiles, and in each the shards that it owns: a square for each, drawn on a canvas, since there
// are thousands. Shards that move fly from tile to tile.

import { cluster } from "./cluster.js";
import { list, make, say } from "./dom.js";
import { Flights } from "./flights.js";
import { count } from "./words.js";

/** @import { Member } from '../shapes.js' */
/** @import { Moved } from './shard-map.js' */

/**
 * The part of the cluster that a grid of tiles shows.
 *
 * @typedef {object} TileScope
 * @property {() => Member[]} nodes
 * @property {string} [pool] Without it, the tiles show the shards of all pools.
 */

/** Pixels of a square and of the gap behind it, while no node owns more shards than `most`. */
const SIZES = [
  { most: 60, side: 20, gap: 4 },
  { most: 240, side: 14, gap: 3 },
  { most: 1_500, side: 9, gap: 2 },
  { most: 6_000, side: 5, gap: 1 },
  { most: Infinity, side: 2, gap: 1 },
];
/** How long a shard that has moved stands out. */
const FRESH_MS = 4_000;
/** How long nothing moves before the squares are put in order again. */
const QUIET_MS = 1_500;

/** The custom properties of the style sheet that squares are drawn in, the later ones over the earlier. */
const COLOURS = ["--shard", "--shard-fresh", "--shard-planned", "--shard-moving", "--shard-lost"];

/** A node and its squares. */
class Tile {
  /** @type {number[]} the shard in each place; -1 where none is */
  places = [];
  /** @type {Map<number, number>} the place of each shard */
  placeOf = new Map();
  columns = 1;
  /** In pixels. */
  width = 0;
  isStale = true;
  title = make("a");
  facts = make("span", { class: "facts" });
  canvas = make("canvas", { role: "img" });
  element = make(
    "li",
    { class: "tile card" },
    make("div", { class: "head" }, this.title, this.facts),
    this.canvas,
  );

  /** @param {number[]} shards */
  order(shards) {
    this.places = shards;
    this.placeOf = new Map(shards.map((shard, place) => [shard, place]));
    this.isStale = true;
  }

  /** @param {number} shard */
  remove(shard) {
    const place = this.placeOf.get(shard);
    if (place === undefined) return;
    this.places[place] = -1;
    this.placeOf.delete(shard);
    this.isStale = true;
  }

  /** @param {number} shard */
  add(shard) {
    if (this.placeOf.has(shard)) return;
    const hole = this.places.indexOf(-1);
    const place = hole < 0 ? this.places.length : hole;
    this.places[place] = shard;
    this.placeOf.set(shard, place);
    this.isStale = true;
  }
}

export class Tiles {
  /** @type {Map<string, Tile>} by the ids of their nodes */
  #tiles = new Map();
  #size = SIZES[0] ?? { most: 0, side: 1, gap: 0 };
  /** @type {Set<number>} */
  #fresh = new Set();
  /** @type {Set<number>} */
  #planned = new Set();
  #scope;
  /** @type {Map<string, number[]> | undefined} The pool's shards by owner. The status only has totals. */
  #poolShards;
  #chosen = -1;
  #frame = 0;
  #quiet = 0;
  /** @type {string[]} */
  #colours = [];
  #flights = new Flights();
  #grid = make("ul", { class: "tiles", "aria-label": "Nodes and their shards" });
  element = make("div", { class: "sky" }, this.#grid, this.#flights.element);

  /**
   * @param {TileScope} scope
   * @param {AbortSignal} signal
   */
  constructor(scope, signal) {
    this.#scope = scope;
    const restyle = () => this.#restyle();
    const observer = new ResizeObserver(restyle);
    observer.observe(this.#grid);
    signal.addEventListener("abort", () => {
      observer.disconnect();
      cancelAnimationFrame(this.#frame);
      clearTimeout(this.#quiet);
    });
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", restyle, { signal });
    // A pool's nodes and their shard counts also depend on the shard list.
    cluster.watch(scope.pool ? ["status", "shards", "moved"] : ["status"], () => this.#showNodes(), signal);
    cluster.watch(["shards"], () => this.#order(), signal);
    const move = () => {
      const moved = cluster.moved.filter(({ shard }) => this.#includes(shard));
      if (moved.length > 0) this.#move(moved);
    };
    cluster.addEventListener("moved", move, { signal });
  }

  /**
   * Marks shards that a plan would move.
   *
   * @param {Iterable<number>} shards
   */
  plan(shards) {
    this.#planned = new Set(shards);
    this.#drawAll();
  }

  /**
   * Marks one shard, and the nodes that have copies of it; -1 for none.
   *
   * @param {number} shard
   */
  choose(shard) {
    this.#chosen = shard;
    const replicas = this.#includes(shard) ? (cluster.shards.rows[shard]?.replicas ?? []) : [];
    for (const [id, tile] of this.#tiles) tile.element.classList.toggle("has-copy", replicas.includes(id));
    this.#drawAll();
  }

  /** @param {number} shard */
  #includes(shard) {
    return !this.#scope.pool || cluster.shards.rows[shard]?.pool === this.#scope.pool;
  }

  /** Returns the shards in scope, by owner. */
  #shardsByOwner() {
    /** @type {Map<string, number[]>} */
    const owned = new Map(this.#scope.nodes().map((node) => [node.id, []]));
    for (const row of cluster.shards.rows) {
      if (this.#includes(row.shard)) owned.get(row.owner ?? "")?.push(row.shard);
    }
    return owned;
  }

  #showNodes() {
    const nodes = [...this.#scope.nodes()].sort((one, other) =>
      (one.name || one.id).localeCompare(other.name || other.id, "en", { numeric: true }),
    );
    const hasChanged = nodes.length !== this.#tiles.size || nodes.some((node) => !this.#tiles.has(node.id));
    this.#poolShards = this.#scope.pool ? this.#shardsByOwner() : undefined;
    list(
      this.#grid,
      nodes,
      (node) => node.id,
      (node) => {
        const tile = this.#begin(node.id);
        return { element: tile.element, show: (member) => this.#describe(tile, member) };
      },
    );
    for (const id of this.#tiles.keys()) {
      if (!nodes.some((node) => node.id === id)) this.#tiles.delete(id);
    }
    if (hasChanged) this.#order();
  }

  /** @param {string} id */
  #begin(id) {
    const tile = new Tile();
    this.#tiles.set(id, tile);
    const shardAt = (/** @type {MouseEvent} */ event) => {
      const step = this.#size.side + this.#size.gap;
      const place = Math.floor(event.offsetY / step) * tile.columns + Math.floor(event.offsetX / step);
      return tile.places[place] ?? -1;
    };
    tile.canvas.addEventListener("click", (event) => {
      const shard = shardAt(event);
      if (shard >= 0) location.hash = `#map/${shard}`;
    });
    tile.canvas.addEventListener("pointermove", (event) => {
      const shard = shardAt(event);
      tile.canvas.title = shard >= 0 ? `Shard ${shard}` : "";
    });
    return tile;
  }

  /**
   * @param {Tile} tile
   * @param {Member} node
   */
  #describe(tile, node) {
    const role = node.role === "learner" ? "" : node.role;
    tile.element.dataset.state = node.drained ? "drained" : node.state;
    say(tile.title, node.name || node.id);
    tile.title.setAttribute("href", `#map/node/${node.id}`);
    const state = node.state === "live" ? "" : node.drained ? "drained" : node.state;
    const shards = count(this.#poolShards?.get(node.id)?.length ?? node.shards_owned, "shard");
    say(tile.facts, [state, role, shards].filter(Boolean).join(" · "));
    tile.canvas.setAttribute("aria-label", `${shards} on ${node.name || node.id}, listed in the shard table below`);
  }

  /** Puts all squares in the order of their numbers. */
  #order() {
    const owned = this.#shardsByOwner();
    const most = Math.max(0, ...[...owned.values()].map((shards) => shards.length));
    this.#size = SIZES.find((size) => most <= size.most) ?? this.#size;
    if (this.#flights.isEmpty) {
      for (const [id, shards] of owned) this.#tiles.get(id)?.order(shards);
    }
    this.#restyle();
  }

  /** @param {Moved[]} moved */
  #move(moved) {
    /** @type {Map<string, { source?: Tile, target?: Tile, shards: number[] }>} */
    const groups = new Map();
    for (const { shard, from, to } of moved) {
      const group = groups.get(`${from} ${to}`) ?? {
        source: this.#tiles.get(from ?? ""),
        target: this.#tiles.get(to ?? ""),
        shards: [],
      };
      groups.set(`${from} ${to}`, group);
      group.shards.push(shard);
      this.#fresh.add(shard);
    }
    const corner = this.#grid.getBoundingClientRect();
    for (const { source, target, shards } of groups.values()) {
      const first = shards[0] ?? -1;
      const start = source && this.#spot(source, first, corner);
      for (const shard of shards) {
        source?.remove(shard);
        target?.add(shard);
      }
      const end = target && this.#spot(target, first, corner);
      if (start && end)
        this.#flights.send(shards, start, end, this.#size.side + this.#size.gap, () => this.#stale(shards));
    }
    this.#resize();
    setTimeout(() => {
      const shards = moved.map(({ shard }) => shard);
      for (const shard of shards) this.#fresh.delete(shard);
      this.#stale(shards);
    }, FRESH_MS);
    clearTimeout(this.#quiet);
    this.#quiet = setTimeout(() => this.#order(), FRESH_MS + QUIET_MS);
  }

  /**
   * Has the nodes of these shards drawn again.
   *
   * @param {number[]} shards
   */
  #stale(shards) {
    for (const owner of new Set(shards.map((shard) => cluster.shards.rows[shard]?.owner))) {
      const tile = this.#tiles.get(owner ?? "");
      if (tile) tile.isStale = true;
    }
    this.#soon();
  }

  /**
   * Where a shard's square is, from a corner.
   *
   * @param {Tile} tile
   * @param {number} shard
   * @param {DOMRect} corner
   */
  #spot(tile, shard, corner) {
    const place = tile.placeOf.get(shard);
    if (place === undefined) return undefined;
    const step = this.#size.side + this.#size.gap;
    const { left, top } = tile.canvas.getBoundingClientRect();
    return {
      x: left - corner.left + (place % tile.columns) * step,
      y: top - corner.top + Math.floor(place / tile.columns) * step,
    };
  }

  /** Takes in the colours and the room that there are. */
  #restyle() {
    const style = getComputedStyle(this.#grid);
    this.#colours = COLOURS.map((name) => style.getPropertyValue(name));
    const tiles = [...this.#tiles.values()];
    // All is read before anything is written, or the browser would lay the page out for each tile.
    const widths = tiles.map((tile) => tile.canvas.clientWidth);
    tiles.forEach((tile, index) => (tile.width = widths[index] ?? 0));
    this.#resize();
    this.#drawAll();
  }

  /** Gives each canvas the room that its squares need. */
  #resize() {
    const step = this.#size.side + this.#size.gap;
    for (const tile of this.#tiles.values()) {
      tile.columns = Math.max(1, Math.floor((tile.width + this.#size.gap) / step));
      const height = Math.max(1, Math.ceil(tile.places.length / tile.columns)) * step;
      const [across, down] = [tile.width, height].map((pixels) => Math.round(pixels * devicePixelRatio));
      if (tile.canvas.width === across && tile.canvas.height === down) continue;
      Object.assign(tile.canvas, { width: across, height: down });
      tile.canvas.style.height = `${height}px`;
      tile.isStale = true;
    }
    this.#soon();
  }

  #drawAll() {
    for (const tile of this.#tiles.values()) tile.isStale = true;
    this.#soon();
  }

  /** Draws what is stale with the next frame. */
  #soon() {
    if (this.#frame) return;
    this.#frame = requestAnimationFrame(() => {
      this.#frame = 0;
      for (const tile of this.#tiles.values()) {
        if (tile.isStale) this.#draw(tile);
      }
    });
  }

  /** @param {Tile} tile */
  #draw(tile) {
    const context = tile.canvas.getContext("2d");
    if (!context) return;
    tile.isStale = false;
    const { side, gap } = this.#size;
    context.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0);
    context.clearRect(0, 0, tile.canvas.width, tile.canvas.height);
    const paths = COLOURS.map(() => new Path2D());
    tile.places.forEach((shard, place) => {
      if (shard < 0 || this.#flights.has(shard)) return;
      const [x, y] = [(place % tile.columns) * (side + gap), Math.floor(place / tile.columns) * (side + gap)];
      paths[this.#colourOf(shard)]?.rect(x, y, side, side);
      if (shard === this.#chosen) paths[1]?.rect(x - gap, y - gap, side + 2 * gap, side + 2 * gap);
    });
    paths.forEach((path, index) => {
      context.fillStyle = this.#colours[index] ?? "";
      context.fill(path);
    });
  }

  /** @param {number} shard */
  #colourOf(shard) {
    const state = cluster.shards.rows[shard]?.state;
    if (state === "unavailable") return 4;
    if (state === "resharding") return 3;
    if (this.#planned.has(shard)) return 2;
    return this.#fresh.has(shard) || shard === this.#chosen ? 1 : 0;
  }
}
