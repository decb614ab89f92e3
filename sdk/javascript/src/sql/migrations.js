// Converts migrations to the host's list. A class constructs its database in every call, so the list is built again only
// if its source changes.

/// <reference lib="es2024.string" />
/// <reference path="./interface.d.ts" />

/** @typedef {import("shardloom:shard/sql@0.1.0").Migration} Migration */

const USAGE = "migrations must be an array of SQL scripts, or the default export of drizzle-kit's migrations.js";

/** @type {Migration[]} */
export const NO_MIGRATIONS = [];

/** @type {unknown} */
let latestSource;
let latestList = NO_MIGRATIONS;

/**
 * Returns the list for an argument of `database`. Consecutive equal arguments give the same array.
 *
 * @param {unknown} source
 */
export function migrationList(source) {
  if (source === undefined) return NO_MIGRATIONS;
  if (source === latestSource) return latestList;
  const list = (Array.isArray(source) ? source : drizzleEntries(source)).map(checked);
  const isUnchanged = list.length === latestList.length && list.every(({ name, script }, index) => name === latestList[index]?.name && script === latestList[index].script);
  latestSource = source;
  return isUnchanged ? latestList : (latestList = list);
}

/**
 * @param {unknown} entry
 * @param {number} index
 * @returns {Migration}
 */
function checked(entry, index) {
  const { name, script } = typeof entry === "string" ? { name: `migrations[${index}]`, script: entry } : Object(entry);
  if (typeof name !== "string" || typeof script !== "string") throw new TypeError(`migrations[${index}] must be an SQL script, or an object with the strings name and script`);
  return { name: name.toWellFormed(), script: script.toWellFormed() };
}

/**
 * Reads the output of drizzle-kit. Before version 1.0, a journal gives the order. Since then, the names do.
 *
 * @param {unknown} source
 */
function drizzleEntries(source) {
  /** @type {Partial<import("./types.js").DrizzleMigrations>} */
  const { journal, migrations } = Object(source);
  if (typeof migrations !== "object" || migrations === null || Array.isArray(migrations)) throw new TypeError(USAGE);
  if (journal === undefined) return Object.keys(migrations).sort().map((name) => ({ name, script: migrations[name] }));
  return journal.entries.map(({ idx, tag }) => {
    const script = migrations[`m${String(idx).padStart(4, "0")}`];
    if (script === undefined) throw new TypeError(`drizzle-kit's journal lists ${tag}, but its migrations.js does not import that file: restore the import`);
    return { name: tag, script };
  });
}
