// One object in its resident instance.

import { currentCall } from "../../call.js";
import { Background } from "../../class/background.js";
import { log } from "../../log.js";
import { savepointCount } from "../../sql/transaction.js";
import { state } from "../../state.js";
import { env } from "../bindings.js";
import { DurableObjectId, keyOf, keyOfName } from "../id.js";
import { Alarm } from "../storage/alarm.js";
import { isInsideTransaction } from "../storage/database.js";
import { SocketRegistry } from "./sockets.js";
import { DurableObjectState } from "./state.js";

/** @typedef {Record<string, any>} Instance */
/** @typedef {new (ctx: DurableObjectState, env: unknown) => Instance} ObjectClass */

/** The state value with the name, which alarms, socket events and operators cannot derive from the ID. */
const NAME = "name";

export class Session {
  alarm = new Alarm();
  background = new Background();
  /** Counts the writes that have become part of a transaction that their code does not belong to. */
  outsideWrites = 0;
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
   */
  constructor(Class, key, connectingId) {
    this.#Class = Class;
    // An object that was restored under another key has the name of the original.
    if (this.#storedName !== undefined && keyOfName(key.slice(0, key.indexOf("/")), this.#storedName) !== key) this.#storedName = undefined;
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
    if (savepointCount > 0 && !isInsideTransaction()) this.outsideWrites++;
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
    // As on workerd, an uncaught error leaves the earlier writes in place.
    /** @type {import("../../call.js").Call} */ (currentCall()).isStrict = false;
    return this.background.run(this.#backgroundHooks, event);
  }

  get isExtended() {
    return this.#extensions.length > 0;
  }

  /** Runs the tasks that have extended the call. They may extend it again. */
  runExtensions() {
    return this.run(() => this.#awaitExtensions());
  }

  /** Writes what the call has changed only in memory. */
  flush() {
    this.alarm.flush();
    this.sockets.flush();
  }
}
