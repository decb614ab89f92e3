// Transactions within a call, as savepoints.

/// <reference path="./interface.d.ts" />

import { inTransaction } from "shardloom:shard/sql@0.1.0";

import { context, owningCall } from "../context.js";

/**
 * @typedef {object} Savepoint
 * @property {string} name
 * @property {Error} [rolledBackBy] The error with which SQLite has rolled back the whole transaction.
 */

const OVERLAP = "SQL transactions cannot run concurrently: await each one before you start the next, or remove async from their functions";

/** @type {{ savepoints?: Savepoint[] }} Stands in for the call in a synchronous component, where no savepoint can outlive it. */
const SYNCHRONOUS = {};

/** Returns the open savepoints of the running call, outermost first. */
const openSavepoints = () => ((owningCall() ?? SYNCHRONOUS).savepoints ??= []);

/** The number of savepoints that are open, or that an ended call left open. It keeps the checks out of most statements. */
export let savepointCount = 0;

/** Throws if the enclosing transaction is gone, because a further statement would commit on its own. */
export function expectNotRolledBack() {
  const cause = openSavepoints()[0]?.rolledBackBy;
  if (cause !== undefined) throw new Error("SQLite has rolled back this transaction: catch the error outside of the transaction, not inside it", { cause });
}

/** @param {Error} error The error of a statement. */
export function noteFailure(error) {
  const outermost = openSavepoints()[0];
  if (outermost !== undefined && !inTransaction()) outermost.rolledBackBy ??= error;
}

/**
 * Rolls back the transactions of a call that ends without waiting for their bodies.
 *
 * @param {(statement: string) => unknown} execute
 */
export function rollBackAll(execute) {
  savepointCount -= openSavepoints().splice(0).length;
  if (inTransaction()) execute("ROLLBACK");
}

/**
 * @param {() => unknown} body
 * @param {(statement: string) => unknown} execute
 */
export function runTransaction(body, execute) {
  if (typeof body !== "function") throw new TypeError("a transaction expects a function, as in transaction(() => { ... })");
  const [frame, open] = [context.current, openSavepoints()];
  if (open.length > 0 && open.at(-1) !== frame.savepoint) throw new Error(OVERLAP);
  const depth = open.length;
  const savepoint = { name: `_shardloom_${depth}` };
  execute(`SAVEPOINT ${savepoint.name}`);
  open.push(savepoint);
  savepointCount++;

  function close() {
    savepointCount -= open.length - depth;
    open.length = depth;
  }

  /** @type {(error: unknown) => never} */
  function rollBack(error) {
    if (open[depth] !== savepoint) throw error;
    try {
      if (inTransaction()) execute(`ROLLBACK TO ${savepoint.name}; RELEASE ${savepoint.name}`);
    } catch {
      // The call or step has ended, or the body has ended the savepoint. The host fails a call that leaves one open.
    }
    close();
    throw error;
  }

  /** @param {unknown} result */
  function release(result) {
    try {
      if (open.at(-1) !== savepoint) throw new Error(OVERLAP);
      // A deferred foreign key can fail here.
      execute(`RELEASE ${savepoint.name}`);
    } catch (error) {
      rollBack(error);
    }
    close();
    return result;
  }

  let result;
  context.current = { ...frame, savepoint };
  try {
    result = body();
    // A query builder runs when `then` is called, and so can throw here too.
    if (typeof Object(result).then === "function") return Object(result).then(release, rollBack);
  } catch (error) {
    rollBack(error);
  } finally {
    context.current = frame;
  }
  return release(result);
}
