// The shards as a table, for keyboards, screen readers, and whoever looks for one.

import { cluster } from "./cluster.js";
import { cell, list, make, say, table } from "./dom.js";
import { saveInputs, savedState } from "./saved-inputs.js";
import { count, number } from "./words.js";

/** @import { Shard } from '../shapes.js' */

/** Rows of a page. */
const ROWS_MAX = 100;

const STATES = {
  "": "All states",
  served: "Available",
  resharding: "Moving",
  unavailable: "Unavailable",
};

/** @param {AbortSignal} signal */
export function shardTable(signal) {
  let first = 0;
  const owner = make("select", { id: "owner", change: again });
  const states = Object.entries(STATES).map(([state, text]) => make("option", { value: state }, text));
  const state = make("select", { id: "state", change: again }, ...states);
  const view = savedState("shard table", { isOpen: false });
  listOwners();
  saveInputs("shards", owner, state);
  const { element, body } = table("Shards", ["Shard", "Pool", "State", "Owner", "Replicas", "Weight"]);
  const poolHead = element.querySelector("thead th:nth-child(2)");
  const before = make("button", { type: "button", click: () => turn(-ROWS_MAX) }, "Previous");
  const after = make("button", { type: "button", click: () => turn(ROWS_MAX) }, "Next");
  const where = make("span", { role: "status" });
  const filter = make(
    "div",
    { class: "row" },
    make("label", { for: "owner" }, "Owner"),
    owner,
    make("label", { for: "state" }, "State"),
    state,
    before,
    after,
    where,
  );
  const details = make(
    "details",
    { class: "card", open: view.isOpen, toggle: show },
    make("summary", {}, make("h2", {}, "Shard table")),
    filter,
    element,
  );

  function again() {
    first = 0;
    show();
  }

  /** @param {number} by */
  function turn(by) {
    first += by;
    show();
  }

  function listOwners() {
    const nodes = [{ id: "", name: "All nodes" }, ...(cluster.status?.nodes ?? [])];
    list(
      owner,
      nodes,
      (node) => node.id,
      (node) => ({ element: make("option", { value: node.id }, node.name || node.id), show: () => {} }),
    );
  }

  function show() {
    view.isOpen = details.open;
    if (!details.open) return;
    listOwners();
    poolHead?.toggleAttribute("hidden", !cluster.hasPools);
    const wanted = cluster.shards.rows.filter(
      (row) => (!owner.value || row.owner === owner.value) && (!state.value || row.state === state.value),
    );
    first = Math.max(0, Math.min(first, wanted.length - 1));
    const shown = wanted.slice(first, first + ROWS_MAX);
    before.disabled = first === 0;
    after.disabled = first + ROWS_MAX >= wanted.length;
    say(
      where,
      wanted.length === 0
        ? "No shards"
        : `${number(first + 1)} to ${number(first + shown.length)} of ${count(wanted.length, "shard")}`,
    );
    list(body, shown, (row) => String(row.shard), begin);
  }

  cluster.watch(["shards", "moved", "status"], show, signal);
  return details;
}

/** @param {Shard} shard */
function begin({ shard }) {
  const pool = cell("Pool");
  const cells = ["State", "Owner", "Replicas", "Weight"].map((head) => cell(head));
  const element = make(
    "tr",
    {},
    make("th", { scope: "row" }, make("a", { href: `#map/${shard}` }, String(shard))),
    pool,
    ...cells,
  );
  const show = (/** @type {Shard} */ row) => {
    pool.hidden = !cluster.hasPools;
    say(pool, cluster.hasPools ? row.pool : "");
    const copies = row.replicas.map((id) => cluster.nameOf(id)).join(", ");
    const texts = [
      STATES[/** @type {keyof typeof STATES} */ (row.state)] ?? row.state,
      cluster.nameOf(row.owner),
      copies,
      number(row.weight),
    ];
    cells.forEach((one, place) => say(one, texts[place] ?? ""));
  };
  return { element, show };
}
