// Fetches and renders the results of read-only SQL statements.

import { send } from "./api.js";
import { cell, make, table } from "./dom.js";
import { segment } from "./words.js";

/** @import { SqlResult, SqlValue } from '../shapes.js' */

/** Rows per page, which is about two screens. */
export const PAGE_ROWS = 50;
/** Characters shown of a text, and bytes of a blob. A value can have 8 MiB. */
export const VALUE_LENGTH_MAX = 500;

/**
 * Runs a read-only statement. Without one, lists the tables.
 *
 * @param {string} name the workload
 * @param {string} key
 * @param {AbortSignal} signal
 * @param {string} [statement]
 * @returns {Promise<SqlResult>}
 */
export async function readSql(name, key, signal, statement) {
  const response = await send("POST", `/v1/workloads/${segment(name)}/sql`, { body: { key, statement }, signal });
  return /** @type {Promise<SqlResult>} */ (response.json());
}

/**
 * @param {string} caption
 * @param {string[]} columns
 * @param {SqlValue[][]} rows
 * @returns {HTMLElement}
 */
export function resultTable(caption, columns, rows) {
  const { element, body } = table(caption, columns);
  for (const row of rows) {
    body.append(make("tr", {}, ...row.map((value, index) => cell(columns[index] ?? "", valueNode(value)))));
  }
  return element;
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
  // A character has at most two code units, so the rest of a large value need not be split.
  const characters = Array.from(text.slice(0, 2 * (charactersMax + 1)));
  return characters.length > charactersMax ? `${characters.slice(0, charactersMax).join("")}…` : text;
}
