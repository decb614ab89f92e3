// A client's subscription to an object under test.

import { parseOptional } from "../src/class/encoding.js";
import { Invalid } from "../src/failure.js";
import { text } from "./pipe.js";

/** @import { Told } from "./world.js" */
/** @typedef {import("shardloom:shard/handler@0.1.0").Request} Request */

/** @param {string} data A class sends JSON, but another handler can send any text. */
function jsonOrText(data) {
  try {
    return JSON.parse(data);
  } catch {
    return data;
  }
}

export class TestFeed {
  /** @type {{ reason: string } | undefined} */
  closed;
  #host;
  #request;
  /** @type {string | undefined} The value of `shardloom-feed`. */
  #topics;
  /** @type {Told[]} */
  #pending = [];
  /** @type {{ name: string, data: unknown, ephemeral?: true }[]} */
  #unread = [];

  /**
   * @param {import("./class-host.js").ClassHost} host
   * @param {Request} request The query.
   */
  constructor(host, request) {
    this.#host = host;
    this.#request = request;
  }

  async open() {
    await this.#query();
    this.#host.subscribe(this);
  }

  /** Runs the query. Its reply is the subscriber's state if it lists other topics than before. */
  async #query() {
    const { headers, body } = await this.#host.start("question", this.#request);
    const topics = headers.find(([name]) => name === "shardloom-feed")?.[1];
    if (topics === undefined) throw new Invalid(`the query ${this.#request.method} has no feed: list its events, as in @query({ events: ["changed"] })`);
    if (topics !== this.#topics) this.#unread.push({ name: "state", data: body.length === 0 ? parseOptional(body) : jsonOrText(text(body)) });
    this.#topics = topics;
  }

  /** @param {Told} told */
  hear(told) {
    if (told.key === this.#request.key) this.#pending.push(told);
  }

  /** Receives the pending events in order. A failed recheck withholds the later ones. */
  async settle() {
    for (const { kind, topic, data, bytes } of this.#pending.splice(0)) {
      const topics = this.#topics?.split(",").map((name) => name.trim()) ?? [];
      if (this.closed || !(topic === "*" || topics.includes("*") || topics.includes(topic))) continue;
      if (kind === "recheck") await this.#query().catch((error) => this.close(Object(error).message));
      else this.#unread.push({ name: topic, data: bytes ?? jsonOrText(data), ...(kind.endsWith("hint") && { ephemeral: true }) });
    }
  }

  close(reason = "") {
    this.closed ??= { reason };
    this.#host.feeds.delete(this);
  }

  received() {
    return this.#unread.splice(0);
  }
}
