// The pragmas that a program has set. On workerd they last as long as the object's instance, but the node resets them after each call.

import { owningCall } from "../../context.js";
import { runKeepingCache } from "./database.js";

/** The settings that workerd lets a program change, with their defaults. `defer_foreign_keys` ends with its transaction. */
const DEFAULTS = { case_sensitive_like: 0n, foreign_keys: 1n, ignore_check_constraints: 0n, legacy_alter_table: 0n, recursive_triggers: 0n, reverse_unordered_selects: 0n };

/**
 * Asks SQLite for a setting, which saves parsing the many ways to assign it.
 *
 * @param {string} name
 */
const valueOf = (name) => runKeepingCache(name === "case_sensitive_like" ? "SELECT 'a' NOT LIKE 'A'" : `PRAGMA ${name}`).rows[0]?.[0]?.val;

/** @type {Map<string, string> | undefined} The statement for each setting that differs from its default. Undefined if none does. */
export let changedPragmas;
/** @type {import("../../call.js").Call | undefined} The call whose connection has those settings. */
let appliedIn;

/** Applies the changed settings, unless the running call already has them. */
export function applyPragmas() {
  if (changedPragmas === undefined || appliedIn === owningCall()) return;
  runKeepingCache([...changedPragmas.values()].join(";"));
  appliedIn = owningCall();
}

/**
 * Records the settings that a script may have changed. `applyPragmas` must have run before the script.
 *
 * @param {string} script In lower case.
 */
export function recordPragmas(script) {
  const changed = new Map(changedPragmas);
  for (const [name, initial] of Object.entries(DEFAULTS)) {
    if (!script.includes(name)) continue;
    const value = valueOf(name);
    if (value === initial) changed.delete(name);
    else changed.set(name, `PRAGMA ${name} = ${value}`);
  }
  changedPragmas = changed.size === 0 ? undefined : changed;
  appliedIn = changedPragmas && owningCall();
}

/** Restores the defaults, as a new connection has them. */
export function resetPragmas() {
  for (const [name, initial] of Object.entries(DEFAULTS)) if (changedPragmas?.has(name)) runKeepingCache(`PRAGMA ${name} = ${initial}`);
  changedPragmas = appliedIn = undefined;
}
