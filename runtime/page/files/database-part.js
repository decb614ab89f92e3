// The tables of an object's SQL database, and their rows.

import { may } from "./api.js";
import { commandLine } from "./command-line.js";
import { command } from "./doing.js";
import { fill, make } from "./dom.js";
import { loader } from "./loader.js";
import { PAGE_ROWS, VALUE_LENGTH_MAX, readSql, resultTable } from "./sql-results.js";
import { count, number } from "./words.js";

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
  const tables = make("div", { class: "row", role: "group", "aria-label": "Tables" });
  const rows = make("div", { class: "rows" });
  const pager = make("div", { class: "row" });
  const { status, load } = loader(signal, () => {
    fill(rows);
    fill(pager);
  });
  /** @type {(until: AbortSignal, statement?: string) => ReturnType<typeof readSql>} */
  const query = (until, statement) => readSql(name, key, until, statement);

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
    fill(rows, resultTable(`Rows of ${tableName}`, columns, page));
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
    command(commandLine("sql", [name, key])),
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
