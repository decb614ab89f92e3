// The bounded queues between the application and a WebSocket's connections.

import { toError } from "./errors.js";

/** Bytes charged for each queued item in addition to its data, so that empty messages are bounded too. */
const ITEM_BYTES = 128;
/** `send` waits while the connection has this many unwritten bytes. It is enough to keep a fast link busy. */
const WRITE_BYTES_MAX = 1 << 20;
/** Interval at which a full connection is checked. The WebSocket API has no event for a drained buffer. */
const DRAIN_POLL_MS = 10;

/** @typedef {import("./client.js").SocketUpdate} SocketUpdate */
/** @typedef {import("./socket-connection.js").SocketConnection} SocketConnection */

/** Updates that the application has not read yet. */
export class Inbox {
  /** @type {SocketUpdate[]} */
  #updates = [];
  /** The index of the next update. `shift` would take linear time on a long array. */
  #head = 0;
  #bytes = 0;
  #bytesMax;
  /** @type {(() => void)[]} */
  #waiters = [];

  /** @param {number} bytesMax */
  constructor(bytesMax) {
    this.#bytesMax = bytesMax;
  }

  get isFull() {
    return this.#bytes >= this.#bytesMax;
  }

  /** @param {SocketUpdate} update */
  push(update) {
    this.#updates.push(update);
    this.#bytes += size(update);
    this.notify();
  }

  shift() {
    const update = this.#updates.at(this.#head);
    if (!update) return undefined;
    if (++this.#head * 2 >= this.#updates.length) [this.#updates, this.#head] = [this.#updates.slice(this.#head), 0];
    this.#bytes -= size(update);
    this.notify();
    return update;
  }

  clear() {
    [this.#updates, this.#head, this.#bytes] = [[], 0, 0];
    this.notify();
  }

  /**
   * Resolves at the next change or `notify`.
   * @returns {Promise<void>}
   */
  changed() {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  notify() {
    for (const wake of this.#waiters.splice(0)) wake();
  }
}

/**
 * @typedef {object} WaitingMessage
 * @property {string | Uint8Array<ArrayBuffer>} data
 * @property {(connection: number) => void} resolve
 * @property {(error: unknown) => void} reject
 * @property {ReturnType<typeof setTimeout>} timer
 */

/** Messages that wait, in order, for a connection or for space in its buffer. Each is sent or rejected once. */
export class Outbox {
  /** @type {string | undefined} The reason why the last connection or attempt failed. */
  lastBreak;
  /** @type {Set<WaitingMessage>} */
  #messages = new Set();
  #bytes = 0;
  #bytesMax;
  #timeout;
  /** @type {{ connection: SocketConnection, number: number } | undefined} */
  #target;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #poll;
  /** @type {(() => void) | undefined} */
  #onEmpty;

  /**
   * @param {number} bytesMax
   * @param {number} timeout
   */
  constructor(bytesMax, timeout) {
    this.#bytesMax = bytesMax;
    this.#timeout = timeout;
  }

  /**
   * @param {SocketConnection} connection
   * @param {number} number
   */
  attach(connection, number) {
    this.#target = { connection, number };
    this.#flush();
  }

  /**
   * Resolves to the number of the connection on which the message was sent.
   * @param {string | Uint8Array<ArrayBuffer>} data
   * @returns {Promise<number>}
   */
  send(data) {
    return new Promise((resolve, reject) => {
      if (this.#bytes >= this.#bytesMax) throw notSent("the send buffer is full: await each send");
      const timer = setTimeout(() => {
        this.#remove(message);
        reject(notSent(this.#timeoutReason()));
      }, this.#timeout);
      const message = { data, resolve, reject, timer };
      this.#messages.add(message);
      this.#bytes += ITEM_BYTES + data.length;
      this.#flush();
    });
  }

  #timeoutReason() {
    if (this.#target?.connection.isOpen) return `the node did not read for ${this.#timeout} ms`;
    const cause = this.lastBreak ? `; last error: ${this.lastBreak}` : "";
    return `there was no connection for ${this.#timeout} ms${cause}`;
  }

  /** Resolves when every message has been sent or rejected. Supports one caller. */
  async drained() {
    if (this.#messages.size > 0) await new Promise((resolve) => (this.#onEmpty = () => resolve(undefined)));
  }

  /** @param {unknown} error */
  rejectAll(error) {
    clearTimeout(this.#poll);
    for (const message of this.#messages) {
      this.#remove(message);
      message.reject(error);
    }
  }

  #flush() {
    clearTimeout(this.#poll);
    for (const message of this.#messages) {
      if (!this.#target?.connection.isOpen) return;
      const { connection, number } = this.#target;
      if (connection.bufferedBytes >= WRITE_BYTES_MAX) {
        this.#poll = setTimeout(() => this.#flush(), DRAIN_POLL_MS);
        return;
      }
      connection.send(message.data);
      this.#remove(message);
      message.resolve(number);
    }
  }

  /** @param {WaitingMessage} message */
  #remove(message) {
    clearTimeout(message.timer);
    this.#messages.delete(message);
    this.#bytes -= ITEM_BYTES + message.data.length;
    if (this.#messages.size === 0) this.#onEmpty?.();
  }
}

/**
 * Returns the error for a message that was not sent.
 * @param {string} reason
 */
export function notSent(reason, retryable = true) {
  const detail = `the message was not sent: ${reason}`;
  return toError({ code: "not-sent", detail, executed: "no", retryable }, false, 1);
}

/** @param {SocketUpdate} update */
function size(update) {
  return ITEM_BYTES + (update.kind === "message" ? update.data.length : 0);
}
