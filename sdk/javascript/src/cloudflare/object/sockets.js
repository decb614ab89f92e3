// The sockets of an object. Their records are state values, because the node's own attachments hold only 2 KiB.

import * as host from "../../sockets.js";
import { state } from "../../state.js";
import { setInterval } from "../../web/timeouts.js";
import { INTERNAL } from "../../web/webidl.js";
import { READY_STATES, WebSocket, stateOf } from "../websocket.js";

const AUTO_RESPONSE = "auto-response";
/** Any pending timeout keeps the instance, so the period only has to be long. */
const KEEP_ALIVE_MS = 3_600_000;

/** @param {string} id */
const recordKey = (id) => `socket/${id}`;

/** @param {string} id */
const askToReconnect = (id) => host.close(id, 1012, "the object has restarted");

/** @param {WebSocket} socket */
const positionOf = (socket) => stateOf(socket).record.position ?? 0;

export class SocketRegistry {
  /** @type {Map<string, WebSocket>} The sockets whose close hook has not run, by the node's ID. */
  #sockets = new Map();
  /** @type {Set<WebSocket>} Sockets that this call has accepted, but has not yet returned in a response. */
  #unbound = new Set();
  /** @type {Set<string>} The sockets without hibernation, whose listeners exist only in this instance. */
  #listening = new Set();
  /** @type {import("../../web/timeouts.js").Timeout | undefined} */
  #keepAlive;
  #lastPosition = 0;
  /** @type {WebSocket | undefined} The socket of the latest close hook. */
  #closing;
  /** @type {WebSocket[] | undefined} The result of `hibernating`, until a socket is added or closed. */
  #hibernating;
  #storedAutoResponse = state.getText(AUTO_RESPONSE);
  /** @type {{ request: string, response: string } | undefined} */
  autoResponse = this.#storedAutoResponse && JSON.parse(this.#storedAutoResponse);

  /**
   * Restores the hibernating sockets of an earlier instance, and closes its others.
   *
   * @param {string | undefined} connectingId The socket whose `connect` hook is running.
   */
  constructor(connectingId) {
    for (const { id } of host.all()) {
      if (id !== connectingId && this.find(id) === undefined) askToReconnect(id);
    }
    if (this.#sockets.size > 1) this.#sockets = new Map([...this.#sockets].sort(([, one], [, other]) => positionOf(one) - positionOf(other)));
  }

  /** @param {string} id */
  find(id) {
    const known = this.#sockets.get(id);
    if (known !== undefined) return known;
    const record = state.getJson(recordKey(id));
    if (record === undefined) return undefined;
    const socket = new WebSocket(INTERNAL);
    Object.assign(stateOf(socket), { record, isAccepted: true });
    this.#register(id, socket);
    return socket;
  }

  /**
   * Lists the hibernating sockets, oldest first. As on workerd, that includes one whose close handler has yet to finish.
   * The caller must not change the list.
   */
  hibernating() {
    return (this.#hibernating ??= [...this.#sockets.values(), ...this.#unbound].filter((socket) => {
      const { record, readyState } = stateOf(socket);
      return record.tags !== undefined && (readyState !== READY_STATES.CLOSED || socket === this.#closing);
    }));
  }

  /** @param {WebSocket} socket */
  addUnbound(socket) {
    this.#unbound.add(socket);
    this.#hibernating = undefined;
  }

  /** @param {WebSocket} socket */
  beginClose(socket) {
    this.#closing = socket;
    this.#hibernating = undefined;
  }

  /** Deletes the record of a socket whose close handler commits a part, so that a retry of the hook does not run the handler again. */
  forgetClosing() {
    if (this.#closing === undefined) return;
    for (const [id, socket] of this.#sockets) {
      if (socket === this.#closing && state.getText(recordKey(id)) !== undefined) state.delete(recordKey(id));
    }
  }

  /** @type {(id: string, socket: WebSocket) => void} */
  bind(id, socket) {
    this.#unbound.delete(socket);
    this.#register(id, socket);
    const { record, connection } = stateOf(socket);
    if (record.tags) return connection?.save();
    this.#listening.add(id);
    this.#keepAlive ??= setInterval(() => {}, KEEP_ALIVE_MS);
  }

  /** @type {(id: string, socket: WebSocket) => void} */
  #register(id, socket) {
    const { record } = stateOf(socket);
    record.position ??= this.#lastPosition + 1;
    this.#lastPosition = Math.max(this.#lastPosition, record.position);
    this.#sockets.set(id, socket);
    this.#hibernating = undefined;
    stateOf(socket).bind({
      send: host.send.bind(undefined, id),
      close: (code, reason) => host.close(id, code, reason),
      save: () => {
        if (record.tags && this.#sockets.has(id)) state.setJson(recordKey(id), record);
      },
    });
  }

  /** @param {string} id */
  remove(id) {
    if (this.#sockets.get(id) === this.#closing) this.#closing = undefined;
    this.#sockets.delete(id);
    this.#hibernating = undefined;
    if (!this.#listening.delete(id)) state.delete(recordKey(id));
    if (this.#listening.size > 0) return;
    this.#keepAlive?.close();
    this.#keepAlive = undefined;
  }

  /** Makes all clients reconnect, so that they send the edits that a lost instance had not saved. */
  closeAll() {
    this.#hibernating = undefined;
    for (const [id, socket] of this.#sockets) {
      stateOf(socket).readyState = READY_STATES.CLOSED;
      askToReconnect(id);
    }
  }

  /** Closes all sockets, including one that is connecting. Their close handlers do not run. */
  removeAll() {
    for (const { id } of host.all()) askToReconnect(id);
    for (const [id, socket] of this.#sockets) {
      stateOf(socket).readyState = READY_STATES.CLOSED;
      this.remove(id);
    }
  }

  flush() {
    if (this.#unbound.size > 0) {
      this.#unbound.clear();
      this.#hibernating = undefined;
    }
    const autoResponse = this.autoResponse && this.#sockets.size > 0 ? JSON.stringify(this.autoResponse) : undefined;
    if (autoResponse === this.#storedAutoResponse) return;
    if (autoResponse === undefined) state.delete(AUTO_RESPONSE);
    else state.set(AUTO_RESPONSE, autoResponse, undefined);
    this.#storedAutoResponse = autoResponse;
  }
}
