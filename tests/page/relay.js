// A TCP relay on loopback between a browser and a node, which can stall and reset its connections.

import { once } from "node:events";
import { connect, createServer } from "node:net";

/** @import { AddressInfo, Socket } from 'node:net' */

export class Relay {
  /** @type {Set<{ browser: Socket, node: Socket }>} */
  #connections = new Set();
  #stalled = { requests: false, replies: false };
  /** @type {(request: string) => boolean} */
  #shouldReset = () => false;
  #server = createServer();

  /** @param {string} url of the node */
  static async start(url) {
    const relay = new Relay();
    const { hostname, port } = new URL(url);
    relay.#server.on("connection", (browser) => relay.#join(browser, connect(Number(port), hostname)));
    await once(relay.#server.listen(0, "127.0.0.1"), "listening");
    return relay;
  }

  /** Chromium resolves every name under `localhost` to loopback. */
  origin(hostname = "127.0.0.1") {
    return `http://${hostname}:${/** @type {AddressInfo} */ (this.#server.address()).port}`;
  }

  /** Stops forwarding, and leaves the connections open. With `requests: false`, only replies are held. */
  stall({ requests = true, replies = true } = {}) {
    this.#stalled = { requests, replies };
    for (const connection of this.#connections) this.#applyStall(connection);
  }

  /**
   * Resets all connections, which discards the data that they hold. Until `resume`, also resets each
   * connection whose request matches.
   *
   * @param {(request: string) => boolean} [matches]
   */
  reset(matches = () => true) {
    this.#shouldReset = matches;
    for (const { browser, node } of this.#connections) {
      browser.resetAndDestroy();
      node.destroy();
    }
    this.#connections.clear();
    this.#stalled = { requests: false, replies: false };
  }

  resume() {
    this.#shouldReset = () => false;
    this.stall({ requests: false, replies: false });
  }

  close() {
    this.#server.close();
    this.reset();
  }

  /**
   * @param {Socket} browser
   * @param {Socket} node
   */
  #join(browser, node) {
    const connection = { browser, node };
    this.#connections.add(connection);
    browser.on("data", (data) => (this.#shouldReset(data.toString("latin1")) ? browser.resetAndDestroy() : node.write(data)));
    node.on("data", (data) => browser.write(data));
    browser.on("error", () => {}).on("close", () => node.end(() => node.destroy()));
    node.on("error", () => {}).on("close", () => browser.end());
    browser.on("close", () => this.#connections.delete(connection));
    this.#applyStall(connection);
  }

  /** @param {{ browser: Socket, node: Socket }} connection */
  #applyStall({ browser, node }) {
    browser[this.#stalled.requests ? "pause" : "resume"]();
    node[this.#stalled.replies ? "pause" : "resume"]();
  }
}
