// `ctx.storage` and its transactions. Options such as `noCache` only relax guarantees, so they need no implementation.

/// <reference path="../manifest.d.ts" />

import { inTransaction } from "shardloom:shard/sql@0.1.0";
import manifest from "shardloom-cloudflare/manifest";

import { whenIdle } from "../../call.js";
import { context } from "../../context.js";
import { runTransaction } from "../../sql/transaction.js";
import { unsupported } from "../unsupported.js";
import { atomically, dropSchema, isInsideTransaction, run, runKeepingCache } from "./database.js";
import { KeyValueStorage, entriesIn, entriesOf } from "./key-value.js";
import { resetPragmas } from "./pragmas.js";
import { cancelCursors } from "./rows.js";
import { SqlStorage } from "./sql.js";

/** @import { Session } from "../object/session.js" */

const USE_HISTORY = "use `shardloom history` and `shardloom restore`";
const PUT_USAGE =
  "put() may only be called with a single key-value pair and optional options as put(key, value, options) " +
  "or with multiple key-value pairs and optional options as put(entries, options)";

/** The methods that the storage shares with its transactions. */
class Operations {
  #session;
  #values;
  #expectUsable;

  /**
   * @param {Session} session
   * @param {(method: string) => void} [expectUsable]
   */
  constructor(session, expectUsable) {
    this.#session = session;
    this.#values = new KeyValueStorage(session.noteWrite);
    this.#expectUsable = expectUsable;
  }

  /** @param {string | string[]} keys */
  async get(keys) {
    this.#expectUsable?.("get");
    if (!Array.isArray(keys)) return this.#values.get(keys);
    return new Map(entriesOf(keys));
  }

  /** @param {import("./key-value.js").ListOptions} [options] */
  async list(options) {
    this.#expectUsable?.("list");
    return new Map(entriesIn(options));
  }

  /**
   * @param {string | Record<string, unknown>} key
   * @param {unknown} [value]
   */
  async put(key, value) {
    this.#expectUsable?.("put");
    if (typeof key === "object" && key !== null && !Array.isArray(key)) {
      // The second argument is then the options. A primitive shows that the object was meant as a key.
      if (value !== undefined && value !== null && Object(value) !== value) throw new TypeError(PUT_USAGE);
      const entries = Object.entries(key).filter((entry) => entry[1] !== undefined);
      this.#session.countOutsideWrite();
      return atomically(() => entries.forEach((entry) => this.#values.put(...entry)));
    }
    if (value === undefined) throw new TypeError("put() called with undefined value.");
    this.#values.put(key, value);
  }

  /** @param {string | string[]} keys */
  async delete(keys) {
    this.#expectUsable?.("delete");
    return Array.isArray(keys) ? keys.filter((key) => this.#values.delete(key)).length : this.#values.delete(keys);
  }

  async getAlarm() {
    this.#expectUsable?.("getAlarm");
    return this.#session.alarm.get();
  }

  /** @param {number | Date} time */
  async setAlarm(time) {
    this.#expectUsable?.("setAlarm");
    if (this.#session.lacksAlarmHandler) throw new TypeError("Your Durable Object class must have an alarm() handler in order to call setAlarm()");
    this.#session.alarm.set(time);
    this.#session.noteWrite();
  }

  async deleteAlarm() {
    this.#expectUsable?.("deleteAlarm");
    this.#session.alarm.change = null;
    this.#session.countOutsideWrite();
  }
}

/** @type {(session: Session, body: (transaction: Operations) => unknown) => Promise<unknown>} */
async function transact(session, body) {
  const start = session.beginTransaction();
  let isRolledBack = false;
  let hasEnded = false;
  const transaction = new Operations(session, (method) => {
    if (isRolledBack) throw new Error(`Cannot ${method}() on rolled back transaction`);
    if (hasEnded) throw new Error(`Cannot call ${method}() on transaction that has already committed: did you move \`txn\` outside of the closure?`);
  });

  async function runBody() {
    const { savepoint } = context.current;
    function rollback() {
      if (isRolledBack) return;
      if (hasEnded) throw new Error("Cannot call rollback() on transaction that has already committed");
      isRolledBack = true;
      run(`ROLLBACK TO ${savepoint?.name}`);
      session.noteRollback(start);
    }
    return body(Object.assign(transaction, { rollback }));
  }

  try {
    return await runTransaction(runBody, runKeepingCache);
  } catch (error) {
    session.noteRollback(start);
    throw error;
  } finally {
    hasEnded = true;
  }
}

export class DurableObjectStorage extends Operations {
  #session;
  /** @type {Promise<unknown>} */
  #lastTransaction = Promise.resolve();

  /** @param {Session} session */
  constructor(session) {
    super(session);
    this.#session = session;
    this.kv = new KeyValueStorage(session.noteWrite);
    this.sql = new SqlStorage(session.noteWrite);
  }

  /** @param {(transaction: Operations) => unknown} body */
  transaction(body) {
    if (isInsideTransaction()) return transact(this.#session, body);
    // Pending continuations run first, so that their writes stay out of the savepoint.
    const result = this.#lastTransaction.then(whenIdle).then(() => transact(this.#session, body));
    this.#lastTransaction = result.catch(() => {});
    this.#session.extendCall(this.#lastTransaction);
    // A derived promise is still reported if nothing handles its rejection.
    return result.then();
  }

  /** @param {() => unknown} body */
  transactionSync(body) {
    const start = this.#session.beginTransaction();
    this.#session.countOutsideWrite();
    try {
      return atomically(body);
    } catch (error) {
      this.#session.alarm.change = start.alarmChange;
      throw error;
    }
  }

  async deleteAll() {
    if (inTransaction()) throw new Error("Cannot call deleteAll() within a transaction");
    cancelCursors("deleteAll()");
    resetPragmas();
    atomically(dropSchema);
    if (manifest.compatibility.deleteAllDeletesAlarm) this.#session.alarm.change = null;
  }

  async sync() {
    this.#session.commit();
  }

  async getCurrentBookmark() {
    throw unsupported("getCurrentBookmark", USE_HISTORY);
  }

  async getBookmarkForTime() {
    throw unsupported("getBookmarkForTime", USE_HISTORY);
  }

  async onNextSessionRestoreBookmark() {
    throw unsupported("onNextSessionRestoreBookmark", USE_HISTORY);
  }
}
