// A client of one program, which works the same for workerd and for a cluster.

import { once } from "node:events";
import { request } from "node:http";
import { buffer } from "node:stream/consumers";

import WebSocket from "ws";

import { until } from "../page/nodes.js";

export class Endpoint {
  /**
   * @param {string} address The host and port to connect to.
   * @param {string} host The hostname that the program sees.
   */
  constructor(address, host) {
    this.address = address;
    this.host = host;
    /** For the clients of libraries. */
    this.WebSocket = class extends WebSocket {
      constructor(url, protocols, headers) {
        super(url, protocols, { headers: { host, ...headers } });
      }
    };
  }

  /** This uses `node:http`, because `fetch` cannot set the host. */
  async request(path, { body, method = body === undefined ? "GET" : "POST", headers } = {}) {
    const sent = request(`http://${this.address}${path}`, { method, headers: { host: this.host, ...headers } });
    const [response] = await once(sent.end(body), "response");
    const bytes = await buffer(response);
    return { status: response.statusCode, headers: response.headers, bytes, text: bytes.toString() };
  }

  async json(path, value) {
    const { status, text } = await this.request(path, { body: JSON.stringify(value) });
    if (status !== 200) throw new Error(`${path}: ${status} ${text}`);
    return JSON.parse(text);
  }

  async connect(path, { protocols, headers } = {}) {
    const socket = new this.WebSocket(`ws://${this.address}${path}`, protocols, headers);
    const peer = new Peer(socket);
    await once(socket, "open");
    return peer;
  }
}

/** A WebSocket with a queue of its messages and its close. */
class Peer {
  #events = [];

  constructor(socket) {
    this.socket = socket;
    socket.on("message", (data, isBinary) => this.#events.push(isBinary ? [...data] : data.toString()));
    socket.on("close", (code, reason) => this.#events.push({ code, reason: reason.toString() }));
  }

  send(data) {
    this.socket.send(typeof data === "string" || data instanceof Uint8Array ? data : JSON.stringify(data));
  }

  get hasEvent() {
    return this.#events.length > 0;
  }

  async next() {
    await until("a WebSocket event", () => this.hasEvent, { pollMs: 5 });
    return this.#events.shift();
  }

  async nextJson() {
    const event = await this.next();
    return typeof event === "string" ? JSON.parse(event) : event;
  }
}
