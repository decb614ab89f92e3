// The tables of an object's SQL database, and their rows.

import { Failure, may, send } from "./api.js";
import { command } from "./doing.js";
import { cell, fill, make, say, table } from "./dom.js";
import { count, number, quoted, segment } from "./words.js";

/** @import { SqlResult, SqlValue } from '../shapes.js' */

/** Rows per page, which is about two screens. */
const PAGE_ROWS = 50;
/** Characters shown of a text, and bytes of a blob. The node sends little more, because a value can have 8 MiB. */
const VALUE_LENGTH_MAX = 500;
/** The maximum size of a character in UTF-8. */
const CHARACTER_BYTES_MAX = 4;

/**
 * Returns a card that loads the tables on request, because reads are audited.
 *
 * @param {string} name the workload
 * @param {string} key
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function databasePart(name, key, signal) {
  const status = make("p", { class: "result", role: "status" });
  const tables = make("div", { class: "row", role: "group", "aria-label": "Tables" });
  const rows = make("div", { class: "rows" });
  const pager = make("div", { class: "row" });
  let pending = new AbortController();

  /**
   * Runs a read-only statement. Without one, lists the tables.
   *
   * @param {AbortSignal} until
   * @param {string} [statement]
   * @returns {Promise<SqlResult>}
   */
  async function query(until, statement) {
    const path = `/v1/workloads/${segment(name)}/sql`;
    const response = await send("POST", path, { body: { key, statement }, signal: until });
    return /** @type {Promise<SqlResult>} */ (response.json());
  }

  /**
   * Cancels the previous load, runs another, and shows its summary or its error.
   *
   * @param {(until: AbortSignal) => Promise<string>} action
   */
  async function load(action) {
    pending.abort();
    pending = new AbortController();
    const until = AbortSignal.any([signal, pending.signal]);
    status.classList.remove("bad");
    say(status, "Loading…");
    try {
      say(status, await action(until));
    } catch (error) {
      if (until.aborted) return;
      fill(rows);
      fill(pager);
      status.classList.toggle("bad", !(error instanceof Failure && error.code === "not-found"));
      say(status, error instanceof Error ? error.message : String(error));
    }
  }

  /** @param {AbortSignal} until */
  async function showTables(until) {
    for (const part of [tables, rows, pager]) fill(part);
    const names = (await query(until)).rows.flatMap(([first]) => (typeof first === "string" ? [first] : []));
    fill(tables, ...names.map(tableButton));
    return names.length === 0 ? "The database has no tables." : `${count(names.length, "table")}.`;
  }

  /** @param {string} tableName */
  function tableButton(tableName) {
    const button = make("button", { type: "button", "aria-pressed": "false" }, tableName);
    button.addEventListener("click", () => {
      for (const other of tables.children) other.setAttribute("aria-pressed", String(other === button));
      void load((until) => showRows(until, tableName, 0));
    });
    return button;
  }

  /**
   * @param {AbortSignal} until
   * @param {string} tableName
   * @param {number} offset
   * @returns {Promise<string>}
   */
  async function showRows(until, tableName, offset) {
    const source = identifier(tableName);
    const { columns } = await query(until, `SELECT * FROM ${source} LIMIT 0`);
    const values = columns.map(shortened).join(", ");
    const result = await query(until, `SELECT ${values} FROM ${source} LIMIT ${PAGE_ROWS + 1} OFFSET ${offset}`);
    const page = result.rows.slice(0, PAGE_ROWS);
    const { element, body } = table(`Rows of ${tableName}`, columns);
    for (const row of page) {
      body.append(make("tr", {}, ...row.map((value, index) => cell(columns[index] ?? "", valueNode(value)))));
    }
    fill(rows, element);
    const pageButton = (/** @type {string} */ label, /** @type {number} */ start) =>
      make("button", { type: "button", click: () => void load((next) => showRows(next, tableName, start)) }, label);
    fill(
      pager,
      offset > 0 && pageButton("Previous rows", offset - PAGE_ROWS),
      result.rows.length > PAGE_ROWS && pageButton("Next rows", offset + PAGE_ROWS),
    );
    return page.length === 0 ? "No rows." : `Rows ${number(offset + 1)} to ${number(offset + page.length)}.`;
  }

  const button = make(
    "button",
    { type: "button", class: "do", disabled: !may("admin"), click: () => void load(showTables) },
    "Load tables",
  );
  const note = may("admin") ? "Reads are recorded in the audit log." : "Requires the admin role.";
  return make(
    "section",
    { class: "card database" },
    make("h2", {}, "SQL database"),
    make("div", { class: "row" }, button, make("span", { class: "note" }, note)),
    command(`shardloom sql ${quoted(name)} ${quoted(key)}`),
    tables,
    status,
    rows,
    pager,
  );
}

/**
 * Quotes the name of a table or column.
 *
 * @param {string} name
 */
function identifier(name) {
  return `"${name.replaceAll('"', '""')}"`;
}

/**
 * Returns an expression that cuts a long value just after the part that is shown.
 *
 * @param {string} column
 */
function shortened(column) {
  const value = identifier(column);
  const isLong = `octet_length(${value}) > ${CHARACTER_BYTES_MAX * VALUE_LENGTH_MAX}`;
  return `iif(${isLong}, substr(${value}, 1, ${VALUE_LENGTH_MAX + 1}), ${value})`;
}

/**
 * Renders a value. `NULL` and blobs are styled, so that no text looks like them.
 *
 * @param {SqlValue} value
 * @returns {string | HTMLElement}
 */
function valueNode(value) {
  if (value === null) return make("code", { class: "note" }, "NULL");
  if (typeof value === "number") return String(value);
  if (typeof value === "string") return truncate(value, VALUE_LENGTH_MAX);
  if ("blob" in value) return make("code", { class: "note" }, `x'${truncate(value.blob, 2 * VALUE_LENGTH_MAX)}'`);
  return "integer" in value ? value.integer : value.real;
}

/**
 * @param {string} text
 * @param {number} charactersMax
 */
function truncate(text, charactersMax) {
  const characters = Array.from(text);
  return characters.length > charactersMax ? `${characters.slice(0, charactersMax).join("")}…` : text;
}
