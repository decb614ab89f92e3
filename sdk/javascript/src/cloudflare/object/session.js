// One object in its resident instance.

import * as partialCommits from "shardloom:shard/partial-commits@0.1.0";

import { currentCall } from "../../call.js";
import { Background } from "../../class/background.js";
import { log } from "../../log.js";
import { rollBackAll, savepointCount } from "../../sql/transaction.js";
import { expectCall } from "../../starting.js";
import { state } from "../../state.js";
import { env } from "../bindings.js";
import { DurableObjectId, isKeyOfName, keyOf } from "../id.js";
import { Alarm } from "../storage/alarm.js";
import { isInsideTransaction, runKeepingCache } from "../storage/database.js";
import { resetPragmas } from "../storage/pragmas.js";
import { unsupported } from "../unsupported.js";
import { SocketRegistry } from "./sockets.js";
import { DurableObjectState } from "./state.js";

/** @typedef {Record<string, any>} Instance */
/** @typedef {new (ctx: DurableObjectState, env: unknown) => Instance} ObjectClass */
/** @typedef {{ alarmChange: Alarm["change"], outsideWrites: number }} TransactionStart The state outside the database. */

/** The state value with the name, which alarms, socket events and operators cannot derive from the ID. */
const NAME = "name";
const OUTSIDE_WRITE = "rolling back a transaction while other code, such as a timeout, has written";

export class Session {
  alarm = new Alarm();
  background = new Background();
  /** Counts the writes that have become part of a transaction that their code does not belong to. */
  #outsideWrites = 0;
  /** @type {TransactionStart | undefined} That of the latest outermost transaction. */
  #transactionStart;
  isAborted = false;
  #onAbort;
  #Class;
  /** @type {Instance | undefined} */
  #instance;
  #storedName = state.getText(NAME);
  /** @type {Promise<unknown>[]} */
  #extensions = [];
  #backgroundHooks = {
    onReset: () => {
      log.warn?.(`${keyOf(this.id)} may have lost unsaved changes: closing its sockets`);
      this.sockets.closeAll();
    },
  };

  /**
   * @param {ObjectClass} Class
   * @param {string} key
   * @param {string | undefined} connectingId
   * @param {(session: Session, error: Error) => unknown} onAbort Returns the reply to the running call.
   */
  constructor(Class, key, connectingId, onAbort) {
    this.#onAbort = onAbort;
    this.#Class = Class;
    // An object that was restored under another key has the name of the original.
    if (this.#storedName !== undefined && !isKeyOfName(key, this.#storedName)) this.#storedName = undefined;
    this.id = new DurableObjectId(key, this.#storedName);
    this.sockets = new SocketRegistry(connectingId);
  }

  /** The name is stored with the first write, so that an object that is only read stays absent. */
  noteWrite = () => {
    this.countOutsideWrite();
    if (this.id.name === this.#storedName) return;
    state.set(NAME, this.id.name, undefined);
    this.#storedName = this.id.name;
  };

  countOutsideWrite() {
    if (savepointCount > 0 && !isInsideTransaction()) this.#outsideWrites++;
  }

  /** @returns {TransactionStart} */
  beginTransaction() {
    const start = { alarmChange: this.alarm.change, outsideWrites: this.#outsideWrites };
    if (savepointCount === 0) this.#transactionStart = start;
    return start;
  }

  /**
   * Returns an error if the rollback fails the call.
   *
   * @param {TransactionStart} start
   */
  noteRollback({ alarmChange, outsideWrites }) {
    this.alarm.change = alarmChange;
    if (this.#outsideWrites === outsideWrites) return undefined;
    // workerd would have postponed those writes. Failing the call keeps them from being acknowledged.
    const error = unsupported(OUTSIDE_WRITE, "use transactionSync");
    this.extendCall(Promise.reject(error));
    return error;
  }

  get lacksAlarmHandler() {
    return this.#instance !== undefined && typeof this.#instance.alarm !== "function";
  }

  /**
   * Returns the instance of the class if an event can use it now. Otherwise the caller awaits `instance`.
   *
   * @param {string} [name] The name by which the caller has addressed the object.
   */
  readyInstance(name) {
    this.id.name ??= name;
    return this.#extensions.length === 0 ? this.#instance : undefined;
  }

  /** Returns the instance of the class, and constructs it on first use. */
  async instance() {
    this.#instance ??= new this.#Class(new DurableObjectState(this), env);
    if (this.#extensions.length > 0) await this.#awaitExtensions();
    return this.#instance;
  }

  /**
   * Keeps the call open until a task has finished. If the task fails, so does the call, which resets the object.
   *
   * @param {Promise<unknown>} task
   */
  extendCall(task) {
    this.#extensions.push(task);
  }

  async #awaitExtensions() {
    while (this.#extensions.length > 0) await Promise.all(this.#extensions.splice(0));
  }

  /**
   * Runs an event, together with the background work that belongs to its call.
   *
   * @template T
   * @param {() => T | Promise<T>} event
   */
  run(event) {
    const call = /** @type {import("../../call.js").Call} */ (currentCall());
    // As on workerd, an uncaught error leaves the earlier writes in place.
    call.isStrict = false;
    call.guard = this.commit;
    return this.background.run(this.#backgroundHooks, event);
  }

  get isExtended() {
    return this.#extensions.length > 0;
  }

  /** Runs the tasks that have extended the call. They may extend it again. */
  runExtensions() {
    return this.run(() => this.#awaitExtensions());
  }

  /** Makes the event's writes so far durable, except those of an open transaction. It runs before each request and each call. */
  commit = () => {
    expectCall("storage can be used");
    this.alarm.store(savepointCount > 0 ? this.#transactionStart?.alarmChange : this.alarm.change);
    this.sockets.forgetClosing();
    partialCommits.commit();
  };

  /** Writes what the call has changed only in memory. */
  flush() {
    this.alarm.flush();
    this.sockets.flush();
  }

  /**
   * Commits the call at once, and leaves the next event to a new session. The engine cannot stop the code that is still running, but
   * that code belongs to an ended call, and so can use neither storage, sockets, timeouts nor `fetch`.
   *
   * @param {Error} error
   * @param {boolean} retriesAlarm
   */
  abort(error, retriesAlarm) {
    if (this.isAborted) return;
    expectCall("an object can be aborted");
    const failure = savepointCount > 0 && this.#transactionStart && this.noteRollback(this.#transactionStart);
    if (failure) throw failure;
    rollBackAll(runKeepingCache);
    resetPragmas();
    this.alarm.endAttempt(retriesAlarm ? `the object was aborted: ${error.message}` : undefined);
    this.sockets.removeAll();
    this.background.cancelTimeouts();
    this.flush();
    this.isAborted = true;
    currentCall()?.endWith(this.#onAbort(this, error));
  }
}
