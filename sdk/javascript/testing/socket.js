// The client's end of a WebSocket to an object under test.

import { bytesOf } from "../src/bytes.js";
import { frameContent } from "../src/class/encoding.js";
import { Failure } from "../src/failure.js";
import { rows, text } from "./pipe.js";

/** @typedef {import("./class-host.js").WorldInternals} WorldInternals */

const NO_BYTES = new Uint8Array();
const [POLICY_VIOLATION, INTERNAL_ERROR] = [1008, 1011];

export class TestSocket {
  id = "";
  /** @type {{ code: number, reason: string } | undefined} */
  closed;
  #world;
  #host;
  #key;
  #headers;
  /** @type {(string | Uint8Array)[]} */
  #unread = [];

  /**
   * @param {WorldInternals} world
   * @param {string} key
   * @param {[string, string][]} headers Those of the opening request.
   */
  constructor(world, key, headers) {
    this.#world = world;
    this.#host = world.classes;
    this.#key = key;
    this.#headers = headers;
  }

  /**
   * @param {string} hook
   * @param {Uint8Array} body
   * @param {[string, string][]} headers
   */
  #request(hook, body = NO_BYTES, headers = this.#headers) {
    /** @type {[string, string][]} */
    const from = hook === "authorize" ? [] : [["shardloom-from", `socket ${this.id}`]];
    return { key: this.#key, method: "", body, headers: headers.concat(from, [["shardloom-socket", hook]]) };
  }

  /** @param {import("./world.js").Reply} reply */
  #receive({ headers, body }) {
    const frame = headers.find(([name]) => name === "shardloom-frame")?.[1];
    if (frame !== undefined) this.#unread.push(frame === "binary" ? body.slice() : text(body));
  }

  /** @param {unknown} error The error of a hook. */
  #closeFor(error) {
    this.closed ??= { code: error instanceof Failure ? POLICY_VIOLATION : INTERNAL_ERROR, reason: Object(error).message };
  }

  /** Runs the opening query and the connect hook. */
  async open() {
    await this.#host.start("question", this.#request("authorize"));
    const request = this.#request("connect");
    const begin = () => {
      this.id = text(this.#world.begin("begin-connect", this.#key, "")[0]);
      Object.assign(request, this.#request("connect"));
    };
    begin();
    this.#receive(await this.#host.run(request, begin));
    this.#host.sockets.add(this);
  }

  /**
   * Catches up with the object. Returns whether it ran the close hook.
   *
   * @param {Set<string>} rechecks
   */
  async settle(rechecks) {
    for (const [kind, data = NO_BYTES] of rows(2, "frames", this.id)) {
      if (this.closed) break;
      if (text(kind) === "close") this.closed = { code: parseInt(text(data)), reason: text(data).replace(/^\d+ ?/, "") };
      else this.#unread.push(text(kind) === "binary" ? data : text(data));
    }
    if (!this.closed && rechecks.has(this.#key)) await this.#host.start("question", this.#request("authorize")).catch((error) => this.#closeFor(error));
    if (!this.closed) return false;

    this.#host.sockets.delete(this);
    const begin = () => this.#world.begin("begin-close", this.#key, this.id);
    const [attachment] = begin();
    // An erased object is not notified.
    if (attachment === undefined) return false;
    const request = this.#request("close", attachment, this.#headers.filter(([name]) => name === "shardloom-caller"));
    // The socket is already removed if the hook has to start again.
    await this.#host.run(request, () => this.#world.begin("begin", this.#key, ""));
    return true;
  }

  /** @param {unknown} data */
  send(data) {
    return this.#world.inTurn(async () => {
      if (this.#host !== this.#world.classes) throw new Error("the socket was opened before world.reset()");
      if (this.closed) throw new Error(`the socket is closed with code ${this.closed.code}: ${this.closed.reason}`);
      const content = frameContent(data);
      const request = this.#request("message", bytesOf(content).slice());
      request.headers.push(["shardloom-frame", typeof content === "string" ? "text" : "binary"]);
      try {
        this.#receive(await this.#host.start("begin", request));
      } catch (error) {
        this.#closeFor(error);
        throw error;
      } finally {
        await this.#host.settle();
      }
    });
  }

  close(code = 1000, reason = "") {
    return this.#world.inTurn(async () => {
      this.closed ??= { code, reason };
      if (this.#host === this.#world.classes) await this.#host.settle();
    });
  }

  received() {
    return this.#unread.splice(0);
  }

  receivedJson() {
    return this.received().map((data) => JSON.parse(typeof data === "string" ? data : text(data)));
  }
}
