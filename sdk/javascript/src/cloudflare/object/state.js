// `DurableObjectState`, the `ctx` of an object.

import { encode } from "#engine";

import { exports } from "../bindings.js";
import { waitUntil } from "../request-scope.js";
import { DurableObjectStorage } from "../storage/index.js";
import { unsupported, unsupportedObject } from "../unsupported.js";
import { WebSocketRequestResponsePair, stateOf } from "../websocket.js";

/** @import { WebSocket } from "../websocket.js" */

/** Cloudflare's limits. */
const TAGS_MAX = 10;
const TAG_BYTES_MAX = 256;
const AUTO_RESPONSE_BYTES_MAX = 2048;

const FACETS = unsupportedObject("ctx.facets");

export class DurableObjectState {
  #session;
  exports = exports;
  props = {};
  facets = FACETS;

  /** @param {import("./session.js").Session} session */
  constructor(session) {
    this.#session = session;
    this.id = session.id;
    this.storage = new DurableObjectStorage(session);
  }

  /** @param {unknown} task */
  waitUntil(task) {
    waitUntil(task);
  }

  /** @param {() => unknown} callback */
  blockConcurrencyWhile(callback) {
    // The callback starts later, so that it sees the fields that the rest of a constructor sets.
    const result = Promise.resolve().then(() => callback());
    this.#session.extendCall(result);
    return result;
  }

  /**
   * @param {WebSocket} socket
   * @param {string[]} tags
   */
  acceptWebSocket(socket, tags = []) {
    const state = stateOf(socket);
    if (state.isAccepted) throw new Error("Cannot call `acceptWebSocket()` if the WebSocket was already accepted via `accept()`");
    const distinct = [...new Set(tags.map(String))];
    // workerd counts before it looks at a tag, so nothing may follow the last one, not even a duplicate.
    if (tags.length > TAGS_MAX && new Set(tags.slice(0, -1).map(String)).size >= TAGS_MAX) throw new Error(`a Hibernatable WebSocket cannot have more than ${TAGS_MAX} tags`);
    const long = distinct.find((tag) => encode(tag).length > TAG_BYTES_MAX);
    if (long) throw new Error(`"${long}" is longer than the max tag length (${TAG_BYTES_MAX} characters).`);
    state.accept();
    state.record.tags = distinct;
    this.#session.sockets.addUnbound(socket);
  }

  /** @param {string} [tag] */
  getWebSockets(tag) {
    const sockets = this.#session.sockets.hibernating();
    // This is workerd's order.
    if (tag === undefined) return sockets.slice().reverse();
    const wanted = `${tag}`;
    return sockets.filter((socket) => stateOf(socket).record.tags?.includes(wanted));
  }

  /** @param {WebSocket} socket */
  getTags(socket) {
    const { tags } = stateOf(socket).record;
    if (tags === undefined) throw new Error("you must call 'acceptWebSocket()' before attempting to access the tags of a WebSocket.");
    return [...tags];
  }

  /** @param {WebSocketRequestResponsePair} [pair] */
  setWebSocketAutoResponse(pair) {
    if (pair && [pair.request, pair.response].some((text) => encode(text).length > AUTO_RESPONSE_BYTES_MAX)) {
      throw new RangeError(`The request and the response of an auto-response cannot be larger than ${AUTO_RESPONSE_BYTES_MAX} bytes.`);
    }
    this.#session.sockets.autoResponse = pair;
  }

  getWebSocketAutoResponse() {
    const pair = this.#session.sockets.autoResponse;
    return pair ? new WebSocketRequestResponsePair(pair.request, pair.response) : null;
  }

  /** @param {WebSocket} socket */
  getWebSocketAutoResponseTimestamp(socket) {
    const time = stateOf(socket).record.autoResponseAt;
    return time === undefined ? null : new Date(time);
  }

  /** @param {number} [milliseconds] */
  setHibernatableWebSocketEventTimeout(milliseconds) {
    if (milliseconds) throw unsupported("setHibernatableWebSocketEventTimeout", "set `timeout` in shardloom.toml");
  }

  getHibernatableWebSocketEventTimeout() {
    return null;
  }

  /**
   * @param {unknown} reason
   * @param {{ retryAlarm?: boolean }} [options]
   */
  abort(reason = "Application called abort() to reset Durable Object.", options = undefined) {
    const error = Object.assign(new Error(`${reason}`), { durableObjectReset: true });
    this.#session.abort(error, options?.retryAlarm ?? true);
    throw error;
  }
}
