// One WebSocket connection. Hides the differences between the standard API and the `ws` package, which can
// also send headers, read a rejected handshake, pause reading and observe pings.

import { CLUSTER_HEADER, withCluster } from "./cluster-pin.js";
import { REJECTION_BYTES_MAX, fromNetworkError } from "./errors.js";
import { Connection } from "./events.js";
import { rejection } from "./reconnect.js";
import { withToken } from "./token.js";

/** The close code of a connection that ended without a close frame. */
const ABNORMAL = 1006;
/** The idle timeout is checked this many times per period. */
const IDLE_CHECKS = 4;

/** @typedef {import("./reconnect.js").Outcome} Outcome */
/** @typedef {import("./client.js").WebSocketConstructor} WebSocketConstructor */
/** @typedef {import("./cluster-pin.js").ClusterPin} ClusterPin */
/** @typedef {{ on(event: string, listener: (...values: any[]) => void): void }} Emitter */
/** @typedef {Emitter & { pause(): void, resume(): void, terminate(): void, isPaused: boolean }} WsExtensions */
/** @typedef {{ url: string, token: string | undefined, headers: Headers, silence: number, pin: ClusterPin }} SocketRequest */
/** @typedef {{ code: number, reason: string, handshake?: Outcome }} ConnectionEnd */

/**
 * Returns true if the constructor is that of the `ws` package.
 * @param {WebSocketConstructor} constructor
 */
export function isWs(constructor) {
  return ["on", "pause", "terminate"].every((method) => method in constructor.prototype);
}

export class SocketConnection {
  /** The number of messages sent. */
  sent = 0;
  /** @type {number | undefined} */
  openedAt;
  /**
   * Resolves when the connection has ended. `handshake` is set if it is known why the connection did not open.
   * @type {Promise<ConnectionEnd>}
   */
  ended;
  #hasEnded = false;
  /** @type {(end: ConnectionEnd) => void} */
  #resolve = () => {};
  /** @type {WebSocket} */
  #socket;
  /** @type {WsExtensions | undefined} */
  #ws;
  /** @type {import("node:net").Socket | undefined} */
  #tcp;
  #idleTimer;

  /**
   * @param {WebSocketConstructor} constructor
   * @param {SocketRequest} request
   * @param {() => void} onOpen
   * @param {(data: string | Uint8Array) => void} onMessage
   */
  constructor(constructor, request, onOpen, onMessage) {
    this.ended = new Promise((resolve) => (this.#resolve = resolve));
    const socket = createSocket(constructor, request);
    this.#socket = socket;
    if (isWs(constructor)) this.#watchHandshake((this.#ws = socket), new URL(request.url).origin, request.pin);
    socket.binaryType = "arraybuffer";
    this.#socket.addEventListener("open", () => {
      this.openedAt = performance.now();
      if (!this.#hasEnded) onOpen();
    });
    this.#socket.addEventListener("message", ({ data }) => {
      if (!this.#hasEnded) onMessage(typeof data === "string" ? data : new Uint8Array(data));
    });
    this.#socket.addEventListener("close", ({ code, reason }) => this.#end({ code, reason }));
    // Some versions of Node.js emit no `close` event after a failed handshake.
    this.#socket.addEventListener("error", () => this.openedAt === undefined && this.abort("the handshake failed"));
    this.#idleTimer = this.#watchIdle(request.silence);
  }

  get isOpen() {
    return !this.#hasEnded && this.#socket.readyState === this.#socket.OPEN;
  }

  get bufferedBytes() {
    return this.#socket.bufferedAmount;
  }

  get canPause() {
    return this.#ws !== undefined;
  }

  /** @param {string | Uint8Array<ArrayBuffer>} data */
  send(data) {
    this.#socket.send(data);
    this.sent++;
  }

  pause() {
    this.#ws?.pause();
  }

  resume() {
    if (this.#ws?.isPaused) this.#ws.resume();
  }

  /** Starts the closing handshake, which follows all messages sent so far. */
  close() {
    this.#socket.close(1000);
  }

  /**
   * Ends the connection without waiting for the node.
   * @param {string} reason
   * @param {Outcome} [handshake]
   */
  abort(reason, handshake) {
    if (this.#hasEnded) return;
    this.#end({ code: ABNORMAL, reason, handshake });
    if (this.#ws) this.#ws.terminate();
    else this.#socket.close();
  }

  /** @param {ConnectionEnd} end */
  #end(end) {
    this.#hasEnded = true;
    clearInterval(this.#idleTimer);
    this.#resolve(end);
  }

  /**
   * @param {WsExtensions} ws
   * @param {string} origin
   * @param {ClusterPin} pin
   */
  #watchHandshake(ws, origin, pin) {
    ws.on("upgrade", (response) => {
      this.#tcp = response.socket;
      const mismatch = pin.observeSubscription(origin, headOf(response));
      if (mismatch) this.abort("", { failure: mismatch });
    });
    ws.on("error", (error) => {
      if (this.openedAt === undefined) this.abort("", { failure: fromNetworkError(origin, error, false) });
    });
    ws.on("unexpected-response", (_, /** @type {import("node:http").IncomingMessage} */ response) => {
      const head = headOf(response);
      const mismatch = pin.observeSubscription(origin, head);
      /** @type {Buffer[]} */
      const chunks = [];
      let length = 0;
      const finish = () => {
        this.abort("", mismatch ? { failure: mismatch } : rejection(origin, head, Buffer.concat(chunks)));
      };
      response.on("error", finish).on("close", finish);
      response.on("data", (chunk) => {
        chunks.push(chunk);
        if ((length += chunk.length) >= REJECTION_BYTES_MAX) finish();
      });
    });
  }

  /**
   * Limits the handshake and, with `ws`, the time without incoming bytes. The standard API hides pings, so an
   * idle connection cannot be distinguished from a dead one.
   * @param {number} silence
   */
  #watchIdle(silence) {
    let [bytesRead, idleChecks] = [0, 0];
    return setInterval(() => {
      if (this.openedAt !== undefined && !this.#tcp) return clearInterval(this.#idleTimer);
      const total = this.#tcp?.bytesRead ?? 0;
      idleChecks = total > bytesRead || this.#ws?.isPaused ? 0 : idleChecks + 1;
      bytesRead = total;
      if (idleChecks >= IDLE_CHECKS) this.abort(`no data received for ${silence} ms`);
    }, silence / IDLE_CHECKS);
  }
}

/** @param {import("node:http").IncomingMessage} response */
function headOf(response) {
  const headers = new Headers();
  for (const name of ["content-type", "retry-after", "shardloom-node", CLUSTER_HEADER]) {
    if (name in response.headers) headers.set(name, String(response.headers[name]));
  }
  return { status: response.statusCode ?? 0, headers };
}

/**
 * @param {WebSocketConstructor} constructor
 * @param {SocketRequest} request
 */
function createSocket(constructor, { url, token, headers, pin }) {
  const address = url.replace(/^http/, "ws");
  const pinned = withCluster(headers, url, pin.id);
  if (isWs(constructor)) {
    const options = { headers: Object.fromEntries(withToken(pinned, token)), perMessageDeflate: false };
    return new constructor(address, [], options);
  }
  if (token !== undefined && /[()<>@,;:\\"/[\]?={}]/.test(token)) {
    throw new TypeError("the token contains a character that is not allowed in a WebSocket subprotocol");
  }
  const protocols = [];
  if (pinned.has(CLUSTER_HEADER)) protocols.push(`shardloom.cluster.${pin.id}`);
  if (token !== undefined) protocols.push(`shardloom.bearer.${token}`);
  return protocols.length > 0 ? new constructor(address, ["shardloom", ...protocols]) : new constructor(address);
}

/**
 * Finds out why a handshake failed, which the standard API does not reveal. A feed starts with the same query
 * as a WebSocket, so this requests a feed and reads the error.
 * @param {SocketRequest} request
 * @param {AbortSignal} stopped
 * @returns {Promise<Outcome | undefined>} Undefined if the request succeeded or got no readable response.
 */
export async function diagnoseHandshake({ url, token, silence, pin }, stopped) {
  const { origin } = new URL(url);
  const headers = withCluster(withToken(new Headers({ accept: "text/event-stream" }), token), url, pin.id);
  // A handshake includes cookies. `fetch` fails with them if the workload allows all origins.
  for (const credentials of ["include", "omit"]) {
    if (stopped.aborted) break;
    const connection = new Connection(stopped, silence);
    try {
      const response = await connection.open(url, headers, credentials);
      const mismatch = pin.observeSubscription(origin, response);
      if (mismatch) return { failure: mismatch };
      if (response.status < 400) break;
      // Otherwise the network failed the request with cookies, and their absence may have caused this error.
      if (credentials === "omit" && response.headers.get("access-control-allow-origin") !== "*") break;
      return rejection(origin, response, await connection.rest(REJECTION_BYTES_MAX));
    } catch {
      continue;
    } finally {
      connection.close();
    }
  }
  return undefined;
}
