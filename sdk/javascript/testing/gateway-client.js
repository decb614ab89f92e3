// A client of an application's gateway, with the cookies of one browser.

/// <reference types="node" />

import { enter } from "./current.js";
import { TestFeed } from "./feed.js";
import { headersFromGateway } from "./gateway-calls.js";
import { innerCallOf } from "./inner-calls.js";
import { text } from "./pipe.js";
import { TestSocket } from "./socket.js";

/** @import { WorldInternals } from "./class-host.js" */
/** @import { GatewayClientOptions, GatewayRequest } from "./world.js" */
/** @typedef {{ status: number, headers: [string, string][], body: Uint8Array }} GatewayResponse */
/** @typedef {(world: WorldInternals, request: import("shardloom:shard/handler@0.1.0").Request) => TestSocket | TestFeed} Connector */

const BODILESS = [204, 205, 304];

/** @type {(response: GatewayResponse, name: string) => string | undefined} */
const headerOf = ({ headers }, name) => headers.find(([other]) => other === name)?.[1];

export class TestClient {
  #application;
  #options;
  /** @type {Map<string, { value: string, expiresAt: number }> | undefined} */
  #cookies;

  /**
   * @param {import("./application.js").Application} application
   * @param {GatewayClientOptions} options
   * @param {boolean} keepsCookies
   */
  constructor(application, options, keepsCookies) {
    this.#application = application;
    this.#options = options;
    if (keepsCookies) this.#cookies = new Map();
  }

  /**
   * @param {string | URL} path
   * @param {GatewayRequest} init
   */
  async #request(path, { json, ...init }) {
    const url = new URL(path, `https://${this.#application.gateway.member.host}`);
    const headers = new Headers(this.#options.headers);
    new Headers(init.headers).forEach((value, name) => headers.set(name, value));
    if (json !== undefined && !headers.has("content-type")) headers.set("content-type", "application/json");
    const content = json === undefined ? {} : { method: init.method ?? "POST", body: JSON.stringify(json) };
    const request = new Request(url, { ...init, ...content, headers, .../** @type {object} */ ({ duplex: "half" }) });
    const body = new Uint8Array(await request.arrayBuffer());
    /** @type {Map<string, string>} */
    const sent = new Map();
    request.headers.forEach((value, name) => name.startsWith("shardloom-") || sent.set(name, value));
    if (!["GET", "HEAD"].includes(request.method)) sent.set("content-length", String(body.length));
    const now = this.#application.gateway.now();
    const cookies = [...(this.#cookies ?? [])].filter(([, { expiresAt }]) => expiresAt > now);
    if (cookies.length > 0 && !sent.has("cookie")) sent.set("cookie", cookies.map(([name, { value }]) => `${name}=${value}`).join("; "));
    return { method: request.method, scheme: url.protocol.slice(0, -1), authority: url.host, target: url.pathname + url.search, headers: [...sent], body };
  }

  /**
   * Stores cookies by name. Their paths and domains are ignored.
   *
   * @param {GatewayResponse} response
   */
  #storeCookies({ headers }) {
    for (const [, line] of headers.filter(([name]) => name === "set-cookie")) {
      const [, name = "", value = ""] = /^([^=]*)=([^;]*)/.exec(line) ?? [];
      const [maxAge, expires] = [/;\s*max-age=(-?\d+)/i.exec(line)?.[1], /;\s*expires=([^;]+)/i.exec(line)?.[1]];
      const expiresAt = maxAge !== undefined ? this.#application.gateway.now() + Number(maxAge) * 1000 : expires !== undefined ? Date.parse(expires) : Infinity;
      this.#cookies?.set(name.trim(), { value: value.trim(), expiresAt });
    }
  }

  /**
   * @param {string | URL} path
   * @param {GatewayRequest} init
   */
  async #send(path, init) {
    const request = await this.#request(path, init);
    /** @type {GatewayResponse} */
    const response = await this.#application.respond(request);
    this.#storeCookies(response);
    return { request, response };
  }

  /**
   * @param {string | URL} path
   * @param {GatewayRequest} init
   */
  async #fetch(path, init) {
    const { request, response } = await this.#send(path, init);
    if (headerOf(response, "shardloom-forward") !== undefined) throw new Error(`the gateway forwards ${path} to an object: use connect or subscribe instead of fetch`);
    const hasBody = request.method !== "HEAD" && !BODILESS.includes(response.status);
    return new Response(hasBody ? response.body.slice() : null, response);
  }

  /**
   * Sends an opening request, and connects to the object that the gateway forwards it to.
   *
   * @param {string | URL} path
   * @param {GatewayClientOptions} options
   * @param {[string, string]} kind The header that requests a socket or a feed.
   * @param {Connector} connector
   */
  async #open(path, options, kind, connector) {
    const own = new Headers(options.headers);
    own.set(...kind);
    const { request, response } = await this.#send(path, { headers: own });
    const target = headerOf(response, "shardloom-forward");
    const url = new URL(target ?? "/", "http://shardloom.internal");
    const call = response.status < 300 ? innerCallOf(url) : undefined;
    if (call === undefined) {
      throw Object.assign(new Error(`the gateway answered ${path} with status ${response.status} instead of forwarding it: ${text(response.body)}`), { status: response.status });
    }
    const { world, sender, isInvokable } = this.#application.route(call.workload);
    if (world === undefined || !isInvokable) throw new Error(`the gateway forwards ${path} to ${call.workload}, which is not a class of the application`);
    const forwarded = request.headers.filter(([name]) => name !== "upgrade");
    const headers = headersFromGateway(forwarded, sender, decodeURIComponent(headerOf(response, "shardloom-subject") ?? ""));
    for (const name of ["key", "method"]) url.searchParams.delete(name);
    headers.push(["shardloom-params", String(url.searchParams)]);
    const leave = enter(world);
    try {
      const connection = connector(world, { key: call.key, method: call.method, headers, body: new Uint8Array() });
      await connection.open();
      return connection;
    } finally {
      await world.classes.settle().finally(leave);
    }
  }

  publicInterface() {
    /** @type {<T>(work: () => Promise<T>) => Promise<T>} */
    const inTurn = async (work) => this.#application.inTurn(this.#application.gateway, work);
    /** @type {(kind: [string, string], connector: Connector) => (path: string | URL, options?: GatewayClientOptions) => Promise<object>} */
    const opener = (kind, connector) => (path, options = {}) => inTurn(() => this.#open(path, options, kind, connector));
    return {
      fetch: (/** @type {string | URL} */ path, /** @type {GatewayRequest} */ init = {}) => inTurn(() => this.#fetch(path, init)),
      connect: opener(["upgrade", "websocket"], (world, { key, headers }) => new TestSocket(world, key, headers)),
      subscribe: opener(["accept", "text/event-stream"], (world, request) => new TestFeed(world.classes, request)),
    };
  }
}
