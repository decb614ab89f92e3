// Tables of the busiest keys, workloads and shards, for the cluster or for one shard.

import { read } from "./api.js";
import { cell, list, make, say, table } from "./dom.js";
import { rate } from "./words.js";

/** @import { CallRates, TopLoad } from '../shapes.js' */

/** The interval between requests. Each request queries all nodes. */
const REFRESH_MS = 3_000;
/** The number of rows in each table. */
const ROWS_MAX = 5;
const RATE_HEADS = ["Reads/s", "Writes/s", "CPU ms/s"];

/** @typedef {{ label: string, href: string, rates: CallRates }} LoadRow */

/**
 * Creates the tables, and refreshes them until `signal` is aborted.
 *
 * @param {AbortSignal} signal
 * @param {number} [shard] count only this shard
 * @returns {HTMLElement}
 */
export function busiestPart(signal, shard) {
  const note = make("p", { class: "note" }, "Loading…");
  const [keys, workloads, shards] = [loadTable("Key"), loadTable("Workload"), loadTable("Shard")];

  /** @param {TopLoad} load */
  const show = (load) => {
    keys.show(
      (load.keys ?? []).map((row) => ({
        label: `${row.key}${row.truncated ? "…" : ""} (${row.workload})`,
        href: `#object/${encodeURIComponent(row.workload)}/${row.truncated ? "" : encodeURIComponent(row.key)}`,
        rates: row,
      })),
    );
    const isBusy = (/** @type {CallRates} */ row) => row.cpu_ms_per_second > 0;
    workloads.show(
      load.workloads
        .filter(isBusy)
        .map((row) => ({ label: row.name, href: `#workloads/${encodeURIComponent(row.name)}`, rates: row })),
    );
    const shardRows = shard === undefined ? load.shards : [];
    shards.show(shardRows.map((row) => ({ label: String(row.shard), href: `#map/${row.shard}`, rates: row })));
    const notes = [
      isBusy(load.total) ? "Averages over about ten seconds." : "No recent calls.",
      !load.keys && "Only admins can see keys.",
      load.missing_nodes.length > 0 && "Some nodes did not report their load.",
    ];
    say(note, notes.filter(Boolean).join(" "));
  };

  const refresh = async () => {
    if (signal.aborted) return;
    try {
      if (!document.hidden) show(await read("/v1/load", { signal, query: { shard, limit: ROWS_MAX } }));
    } catch (error) {
      for (const stale of [keys, workloads, shards]) stale.show([]);
      say(note, `Cannot read the load: ${error instanceof Error ? error.message : String(error)}`);
    }
    setTimeout(refresh, REFRESH_MS);
  };
  refresh();
  return make("div", { class: "busiest" }, keys.element, workloads.element, shards.element, note);
}

/**
 * Creates a table that is hidden while it has no rows.
 *
 * @param {string} subject the heading of the first column
 * @returns {{ element: HTMLElement, show: (rows: LoadRow[]) => void }}
 */
function loadTable(subject) {
  const { element, body } = table(`Busiest ${subject.toLowerCase()}s`, [subject, ...RATE_HEADS]);
  element.hidden = true;
  const show = (/** @type {LoadRow[]} */ rows) => {
    element.hidden = rows.length === 0;
    list(body, rows, (row) => `${row.href} ${row.label}`, createRow);
  };
  return { element, show };
}

/**
 * @param {LoadRow} row
 * @returns {{ element: HTMLElement, show: (row: LoadRow) => void }}
 */
function createRow({ label, href }) {
  const cells = RATE_HEADS.map((head) => cell(head));
  const element = make("tr", {}, make("th", { scope: "row" }, make("a", { href }, label)), ...cells);
  const show = (/** @type {LoadRow} */ { rates }) => {
    const values = [rates.reads_per_second, rates.writes_per_second, rates.cpu_ms_per_second];
    cells.forEach((target, index) => say(target, rate(values[index] ?? 0)));
  };
  return { element, show };
}
