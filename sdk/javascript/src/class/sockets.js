// `this.sockets`, and the handles of single sockets.

import { decode } from "#engine";

import * as host from "../sockets.js";
import { frameContent, stringify } from "./encoding.js";
import { sendEphemeralFrame } from "./features.js";

/** @typedef {import("./session.js").Session} Session */

/** @type {WeakMap<Session, Sockets>} */
const registries = new WeakMap();

/** @param {Session} session */
export function socketsOf(session) {
  let sockets = registries.get(session);
  if (sockets === undefined) registries.set(session, (sockets = new Sockets(session)));
  return sockets;
}

/** @param {unknown} data */
const attachmentOf = (data) => (data === undefined ? "" : stringify(data, "socket.data"));

/** @type {(socket: Socket, attachment: Uint8Array) => void} */
let setFinalAttachment;

class Socket {
  #session;
  /** @type {Uint8Array | undefined} The attachment of a closed socket, which the host no longer has. */
  #final;
  /** @type {{ text: string, value: unknown } | undefined} The data that this call has read or written. */
  #cached;

  static {
    setFinalAttachment = (socket, attachment) => void (socket.#final = attachment);
  }

  /**
   * @param {Session} session
   * @param {string} id
   */
  constructor(session, id) {
    this.#session = session;
    this.id = id;
  }

  get params() {
    const invocation = this.#session.own();
    if (invocation.from === `socket ${this.id}` && invocation.hook !== "close") return invocation.params;
    throw new Error("socket.params is available only in that socket's onConnect and onMessage: copy the values to socket.data in onConnect");
  }

  get protocol() {
    const invocation = this.#session.own();
    if (invocation.from === `socket ${this.id}` && invocation.hook !== "close") return invocation.protocol(this.#session.definition.protocols) ?? "";
    throw new Error("socket.protocol is available only in that socket's onConnect and onMessage");
  }

  get data() {
    this.#session.own();
    const text = decode(this.#final ?? host.attachment(this.id) ?? new Uint8Array()) ?? "";
    if (this.#cached?.text !== text) this.#cache(text, text === "" ? undefined : JSON.parse(text));
    return this.#cached?.value;
  }

  set data(value) {
    this.#session.beforeWrite("socket");
    const text = attachmentOf(value);
    host.attach(this.id, text);
    this.#cache(text, text === "" ? undefined : JSON.parse(text));
  }

  /**
   * Keeps the data until the call ends, and then stores changes such as `socket.data.count++`.
   *
   * @param {string} text
   * @param {unknown} value
   */
  #cache(text, value) {
    const cached = (this.#cached = { text, value });
    this.#session.defer(() => this.#cached === cached && this.#store());
  }

  #store() {
    const cached = this.#cached;
    this.#cached = undefined;
    const changed = attachmentOf(cached?.value);
    if (cached === undefined || changed === cached.text) return;
    this.#session.beforeWrite("socket");
    host.attach(this.id, changed);
  }

  /** @param {unknown} data */
  send(data) {
    this.#session.beforeWrite("socket");
    host.send(this.id, frameContent(data));
  }

  /** @param {unknown} data */
  hint(data) {
    this.#session.beforeWrite("hint");
    sendEphemeralFrame(data, { id: this.id });
  }

  /**
   * @param {number} [code]
   * @param {string} [reason]
   */
  close(code, reason) {
    this.#session.beforeWrite("socket");
    this.#store();
    const attachment = host.attachment(this.id);
    host.close(this.id, code, reason);
    this.#final ??= attachment;
  }
}

/** @param {Socket | string | (Socket | string)[]} sockets */
const idsOf = (sockets) => (Array.isArray(sockets) ? sockets : [sockets]).map((socket) => (typeof socket === "string" ? socket : socket.id));

class Sockets {
  #session;
  /** @type {Map<string, Socket>} One handle for each socket, so that handles can be compared and used as keys. */
  #handles = new Map();

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /**
   * Returns the handle of a hook's socket.
   *
   * @param {string} id
   * @param {Uint8Array} [attachment] Given if the socket has closed.
   */
  handle(id, attachment) {
    let socket = this.#handles.get(id);
    if (socket === undefined) this.#handles.set(id, (socket = new Socket(this.#session, id)));
    if (attachment !== undefined) {
      setFinalAttachment(socket, attachment);
      this.#handles.delete(id);
    }
    return socket;
  }

  list() {
    this.#session.current();
    return host.all().map(({ id }) => this.handle(id));
  }

  /** @param {string} id */
  get(id) {
    this.#session.current();
    return host.attachment(id) === undefined ? undefined : this.handle(id);
  }

  /**
   * @param {unknown} data
   * @param {{ except?: Socket | string | (Socket | string)[] }} options
   */
  broadcast(data, { except = [] } = {}) {
    this.#session.beforeWrite("socket");
    host.broadcast(frameContent(data), idsOf(except));
  }

  /**
   * @param {unknown} data
   * @param {{ except?: Socket | string | (Socket | string)[] }} options
   */
  hint(data, { except = [] } = {}) {
    this.#session.beforeWrite("hint");
    sendEphemeralFrame(data, { except: idsOf(except) });
  }
}
