// `MessageChannel` and `MessagePort`, within one instance.

import { structuredClone } from "./clone.js";
import { MessageEvent } from "./event-types.js";
import { EventHandler, EventTarget, fire } from "./events.js";
import { setTimeout } from "./timeouts.js";
import { INTERNAL, defineInterface, expectArguments, expectInternal } from "./webidl.js";

/** @type {(one: MessagePort, other: MessagePort) => void} */
let entangle;

export class MessagePort extends EventTarget {
  /** @type {MessagePort | undefined} */
  #peer;
  /** @type {import("./events.js").Event[] | undefined} Messages that arrived before `start`. */
  #backlog = [];
  #isClosed = false;
  #onmessage = new EventHandler(this, "message");
  #onmessageerror = new EventHandler(this, "messageerror");

  /** @param {unknown} [key] */
  constructor(key = undefined) {
    expectInternal(key);
    super();
  }

  static {
    entangle = (one, other) => void ([one.#peer, other.#peer] = [other, one]);
  }

  get onmessage() {
    return this.#onmessage.callback;
  }

  set onmessage(callback) {
    this.#onmessage.set(callback);
    this.start();
  }

  get onmessageerror() {
    return this.#onmessageerror.callback;
  }

  set onmessageerror(callback) {
    this.#onmessageerror.set(callback);
  }

  /**
   * @param {unknown} message
   * @param {Iterable<unknown> | { transfer?: Iterable<unknown> }} [options]
   */
  postMessage(message, options = []) {
    expectArguments(arguments.length, 1);
    const transfer = [...(Symbol.iterator in options ? options : (options.transfer ?? []))];
    if (transfer.includes(this)) throw new DOMException("a port cannot transfer itself", "DataCloneError");
    const ports = Object.freeze(transfer.filter((one) => one instanceof MessagePort));
    const data = structuredClone(message, { transfer: transfer.filter((one) => !(one instanceof MessagePort)) });
    if (this.#peer) this.#peer.#receive(new MessageEvent("message", { data, ports }));
  }

  /** @param {import("./events.js").Event} event */
  #receive(event) {
    if (this.#backlog) this.#backlog.push(event);
    else setTimeout(() => this.#isClosed || fire(this, event));
  }

  start() {
    const backlog = this.#backlog ?? [];
    this.#backlog = undefined;
    for (const event of backlog) this.#receive(event);
  }

  close() {
    if (this.#peer) this.#peer.#peer = undefined;
    this.#peer = undefined;
    this.#isClosed = true;
  }
}

export class MessageChannel {
  #port1 = new MessagePort(INTERNAL);
  #port2 = new MessagePort(INTERNAL);

  constructor() {
    entangle(this.#port1, this.#port2);
  }

  get port1() {
    return this.#port1;
  }

  get port2() {
    return this.#port2;
  }
}

defineInterface(MessagePort, "MessagePort");
defineInterface(MessageChannel, "MessageChannel");
