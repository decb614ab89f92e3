// `WebSocket` and its companions. A socket buffers its output until `object/sockets.js` binds it to a client.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { decode, encode } from "#engine";

import { Invalid } from "../failure.js";
import { log } from "../log.js";
import { Blob, bytesOfBlob } from "../web/blob.js";
import { Event, EventTarget } from "../web/events.js";
import { INTERNAL, defineInterface, viewOf } from "../web/webidl.js";
import { deserialize, serialize } from "./serialization.js";
import { unsupported } from "./unsupported.js";

export const READY_STATES = { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 };
/** Cloudflare allows 16 KiB in V8's encoding. JSON can take several times as much for the same value. */
const ATTACHMENT_LENGTH_MAX = 64 * 1024;
/** The limit of RFC 6455. */
const REASON_BYTES_MAX = 123;
/** RFC 6455 forbids these in a frame. */
const RESERVED_CODES = [1004, 1005, 1006, 1015];

/**
 * The part of a socket that outlives the instance.
 *
 * @typedef {object} SocketRecord
 * @property {string[]} [tags] Present if the socket uses the hibernation API.
 * @property {number} [position] Increases in the order in which the object has accepted its sockets.
 * @property {string} [attachment]
 * @property {number} [autoResponseAt]
 */

/**
 * @typedef {object} Connection
 * @property {(data: string | Uint8Array) => void} send
 * @property {(code: number, reason: string) => void} close
 * @property {() => void} save Stores the record.
 */

/** The internals of a socket. They are separate, because libraries add their own properties to sockets. */
class SocketState {
  readyState = READY_STATES.OPEN;
  isAccepted = false;
  hasSentClose = false;
  binaryType = manifest.compatibility.hasBlobMessages ? "blob" : "arraybuffer";
  /** @type {SocketRecord} */
  record = {};
  /** @type {WebSocket | undefined} */
  peer;
  /** @type {Connection | undefined} */
  connection;
  /** @type {((connection: Connection) => void)[]} */
  #buffered = [];

  /** @param {(connection: Connection) => void} operation */
  whenBound(operation) {
    if (this.connection) operation(this.connection);
    else this.#buffered.push(operation);
  }

  /** @param {string | Uint8Array} data */
  sendWhenBound(data) {
    this.whenBound((connection) => connection.send(data));
  }

  /** @param {Connection} connection */
  bind(connection) {
    this.connection = connection;
    for (const operation of this.#buffered.splice(0)) operation(connection);
  }

  accept() {
    if (this.peer && stateOf(this.peer).isAccepted) throw unsupported("accepting both ends of a WebSocketPair");
    this.isAccepted = true;
  }
}

/** @type {(socket: WebSocket) => SocketState} */
export let stateOf;

/** @param {unknown} message */
const bytesOf = (message) => viewOf(message) ?? (message instanceof Blob ? bytesOfBlob(message) : undefined);

/** @param {number} code */
const isSendable = (code) => code <= 1014 || code >= 3000;

const notAccepted = () => new TypeError("You must call one of accept() or state.acceptWebSocket() on this WebSocket before sending messages.");

/**
 * Returns the longest prefix that fits in a close frame and is valid UTF-8.
 *
 * @type {(bytes: Uint8Array, length?: number) => string}
 */
export const closeReason = (bytes, length = REASON_BYTES_MAX) => decode(bytes.subarray(0, length)) ?? closeReason(bytes, length - 1);

/**
 * Validates the arguments of `close`. As on workerd, a close handler cannot pass on a code of 1005 or 1006.
 *
 * @type {(given: number | undefined, reason: string | undefined) => { code: number, reason: string }}
 */
function closeFrameOf(given, reason) {
  const code = given === undefined ? 1000 : given | 0;
  if (code < 1000 || code > 4999 || RESERVED_CODES.includes(code)) throw new DOMException(`Invalid WebSocket close code: ${code}.`, "InvalidAccessError");
  if (reason === undefined) return { code, reason: "" };
  const bytes = encode(`${reason}`);
  if (bytes.length > REASON_BYTES_MAX && manifest.compatibility.limitsCloseReason) {
    throw new DOMException(`WebSocket close reason must not be longer than ${REASON_BYTES_MAX} bytes when UTF-8 encoded.`, "SyntaxError");
  }
  if (given === undefined) throw new DOMException("If you specify a WebSocket close reason, you must also specify a code.", "InvalidAccessError");
  return { code, reason: closeReason(bytes) };
}

export class WebSocket extends EventTarget {
  #state = new SocketState();

  static {
    stateOf = (socket) => socket.#state;
    const constants = Object.entries(READY_STATES).flatMap(([name, value]) => [[name, value], [`READY_STATE_${name}`, value]]);
    Object.assign(this, Object.fromEntries(constants));
    Object.assign(this.prototype, Object.fromEntries(constants), { url: null, protocol: "", extensions: "" });
    defineInterface(this, "WebSocket");
  }

  /** @param {unknown} key */
  constructor(key) {
    if (key !== INTERNAL) throw unsupported("outbound WebSockets");
    super();
  }

  get readyState() {
    return this.#state.readyState;
  }

  get binaryType() {
    return this.#state.binaryType;
  }

  set binaryType(type) {
    if (type === "blob" || type === "arraybuffer") this.#state.binaryType = type;
  }

  accept() {
    if (this.#state.record.tags) throw new TypeError("Can't accept() WebSocket after enabling hibernation.");
    this.#state.accept();
  }

  /** @param {unknown} message */
  send(message) {
    const state = this.#state;
    if (!state.isAccepted) throw notAccepted();
    if (state.hasSentClose) throw new TypeError("Can't call WebSocket send() after close().");
    const data = typeof message === "string" ? message : (bytesOf(message) ?? `${message}`);
    if (state.connection === undefined) return state.sendWhenBound(data.slice());
    try {
      state.connection.send(data);
    } catch (error) {
      if (!(error instanceof Invalid)) throw error;
      // The node closes this socket. An exception would end the program's loop, and leave the others open without the message.
      log.warn?.(`a WebSocket was closed: ${error.message}`);
    }
  }

  /**
   * @param {number} [code]
   * @param {string} [reason]
   */
  close(code, reason) {
    const state = this.#state;
    const frame = closeFrameOf(code, reason);
    if (state.hasSentClose) return;
    if (!state.isAccepted) throw notAccepted();
    const isOpen = state.readyState === READY_STATES.OPEN;
    if (isOpen && !isSendable(frame.code)) throw unsupported(`the close code ${frame.code}`, "use 3000 to 4999");
    state.hasSentClose = true;
    state.readyState = isOpen ? READY_STATES.CLOSING : READY_STATES.CLOSED;
    if (isOpen) state.whenBound((connection) => connection.close(frame.code, frame.reason));
  }

  /** @param {unknown} value */
  serializeAttachment(value) {
    const attachment = serialize(value);
    if (attachment.length > ATTACHMENT_LENGTH_MAX) throw new Error(`A WebSocket 'attachment' cannot be larger than ${ATTACHMENT_LENGTH_MAX} characters of JSON.`);
    this.#state.record.attachment = attachment;
    this.#state.connection?.save();
  }

  deserializeAttachment() {
    return deserialize(this.#state.record.attachment ?? "null");
  }
}

/** The socket in the response of `stub.fetch`. The object sees the request only after the Worker has returned it. */
export class ForwardedSocket extends WebSocket {
  /**
   * @param {string} key
   * @param {import("./wire.js").RequestHead} head
   */
  constructor(key, head) {
    super(INTERNAL);
    this.key = key;
    this.head = head;
  }

  accept() {
    throw unsupported("WebSockets that end in the Worker", "return the object's response to the client");
  }
}

export class WebSocketPair {
  0 = new WebSocket(INTERNAL);
  1 = new WebSocket(INTERNAL);

  constructor() {
    stateOf(this[0]).peer = this[1];
    stateOf(this[1]).peer = this[0];
  }

  [Symbol.iterator]() {
    return [this[0], this[1]].values();
  }
}

export class WebSocketRequestResponsePair {
  /**
   * @param {string} request
   * @param {string} response
   */
  constructor(request, response) {
    this.request = `${request}`;
    this.response = `${response}`;
  }
}

export class CloseEvent extends Event {
  /** @param {string} type */
  constructor(type, { code = 0, reason = "", wasClean = false } = {}) {
    super(type);
    this.code = code;
    this.reason = reason;
    this.wasClean = wasClean;
  }
}
