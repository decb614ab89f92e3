// Generates the steps of several clients of one room, and performs them. `programs/generated/sockets.js` is the room.

import { until } from "../../page/nodes.js";
import { PAYLOADS } from "../programs/generated/payloads.js";
import { ValueGenerator } from "./values.js";

const PEERS = 4;
const TAGS = ["red", "blue", "", "é😀", "Red", 7];
const ODD_TAGS = [[..."abcdefghi"], [..."abcdefghij"], [..."abcdefghia"], ["x".repeat(256)], ["x".repeat(257)], ["é".repeat(129)]];
const TEXTS = ["ping", "ping", "Ping", "", "é😀\0", "\ufeffmark", "long ".repeat(20_000)];
const CODES = [1000, 1001, 1008, 1011, 3000, 4000, 4999];
const INVALID_CODES = [0, 999, 1004, 1005, 1006, 1015, 5000];
const REASONS = ["", "bye", "adiós, 100%", "x".repeat(123)];

class Generator extends ValueGenerator {
  #target = () => this.pick(["self", "self", this.below(PEERS)]);
  #payload = () => this.pick(Object.keys(PAYLOADS));
  #tag = () => this.pick([null, ...TAGS]);

  #closeArguments() {
    return this.either(
      () => [this.pick(CODES)],
      () => [this.pick(CODES), this.pick(REASONS)],
      () => [this.pick([...INVALID_CODES, "4001", 4002.5]), "odd code"],
    );
  }

  #operation = () => this.either(
    () => ["send", this.#target(), this.#payload()],
    () => ["send", this.#target(), this.#payload()],
    () => ["broadcast", this.#tag(), this.#payload()],
    () => ["list", this.#tag()],
    () => ["inspect", this.#target()],
    () => ["attach", this.#target(), this.value()],
    () => ["attachment", this.#target()],
    () => ["autoRespond", this.pick([null, ["ping", "pong"], ["ping", "pong"], ["", "empty"], ["é😀\0", ""], ["ping", "é".repeat(1025)]])],
    () => this.either(
      () => ["binaryType", this.#target(), this.pick(["arraybuffer", "blob", "nodebuffer"])],
      () => ["acceptAgain", this.#target(), this.pick(["accept", "hibernate"])],
      () => ["store"],
      () => ["closeUnconnected", this.pick([[], [1000, "é".repeat(62)], [null], [1000, null]])],
    ),
  );

  /** A handler closes at most one socket, because the order of two clients' replies is open. */
  #handler(closeOneIn) {
    const operations = this.several(4, this.#operation);
    if (this.oneIn(closeOneIn)) operations.splice(this.below(operations.length + 1), 0, ["close", this.#target(), this.#closeArguments()]);
    return operations;
  }

  #connect(peer, styles) {
    const tags = this.oneIn(8) ? this.pick(ODD_TAGS) : this.several(3, () => this.pick(TAGS));
    const onClose = [...this.several(3, this.#operation), ["reply"], ...this.several(1, this.#operation)];
    return ["connect", peer, { style: this.pick(styles), tags, onOpen: this.#handler(12), onClose }];
  }

  #step(styles) {
    const peer = this.below(PEERS);
    const message = () => (this.oneIn(3) ? this.several(4, () => this.pick([0, 10, 112, 255])) : this.pick(TEXTS));
    const send = () => ["send", peer, this.several(3, message), this.#handler(5)];
    return this.either(
      send,
      send,
      send,
      () => ["call", peer, this.#handler(5)],
      () => this.#connect(peer, styles),
      () => this.pick([["close", peer, this.pick(CODES), this.pick(REASONS)], ["close", peer], ["drop", peer], this.#connect(peer, styles)]),
    );
  }

  script(styles = this.pick([["hibernate"], ["listener", "attribute"], ["hibernate", "listener"]])) {
    return [...[0, 1, 2].map((peer) => this.#connect(peer, styles)), ...Array.from({ length: 14 }, () => this.#step(styles))];
  }
}

/** @param {string[]} [styles] The ways in which the room may accept a socket. */
export const generateSocketScript = (seed, styles) => new Generator(seed).script(styles);

/** The clients of one room. Each step ends only when all of its effects have arrived, so the transcript has one order. */
export class Clients {
  #peers = new Map();
  /** The number of the room's events that the transcript has. */
  #eventCount = 0;
  #stepCount = 0;
  transcript = [];

  /** @param {import("../endpoint.js").Endpoint} endpoint */
  constructor(endpoint, room) {
    this.endpoint = endpoint;
    this.path = `/sockets/${room}`;
  }

  async perform(steps) {
    for (const [action, peer, ...args] of steps) {
      const isConnected = this.#peers.has(peer);
      if (action !== "call" && isConnected === (action === "connect")) continue;
      const entry = { action, peer, events: [], frames: {} };
      const step = this.#stepCount++;
      await this.#act(step, action, peer, args);
      await this.#collectEvents(entry, (event) => (["close", "drop"].includes(action) ? event.closed === peer : event.step === step));
      await this.#collectFrames(entry);
      this.transcript.push(entry);
    }
  }

  async #act(step, action, peer, [first, second]) {
    const client = this.#peers.get(peer);
    if (action === "call") return this.endpoint.json(`${this.path}/run`, { step, peer, operations: first });
    if (action === "close") return client.socket.close(first, second);
    if (action === "drop") return client.socket.terminate();
    if (action === "send") {
      for (const message of first) client.send(typeof message === "string" ? message : Uint8Array.from(message));
      return client.send({ step, operations: second });
    }
    await this.endpoint.json(`${this.path}/prepare`, { step, peer, ...first });
    this.#peers.set(peer, await this.endpoint.connect(this.path));
  }

  async #collectEvents(entry, isLast) {
    await until(`an event of ${this.path}`, async () => {
      const events = await this.endpoint.json(`${this.path}/events`, this.#eventCount);
      this.#eventCount += events.length;
      entry.events.push(...events);
      return entry.events.some(isLast);
    }, { pollMs: 5 });
  }

  /** Reads each client's frames up to a marker. A close runs a handler, which can send more. */
  async #collectFrames(entry) {
    await this.endpoint.json(`${this.path}/mark`, null);
    const closed = [];
    for (const [peer, client] of this.#peers) {
      for (let frame; !closed.includes(peer) && (frame = await this.#nextFrame(entry, peer, client)) !== "marker"; ) {
        // A browser discards the messages that arrive after it has started to close.
        if (entry.action === "close" && entry.peer === peer && frame.code === undefined) continue;
        (entry.frames[peer] ??= []).push(frame.length > 100 ? `${frame.length} long` : frame);
        if (frame.code !== undefined) closed.push(peer);
      }
    }
    for (const peer of closed) {
      this.#peers.delete(peer);
      await this.#collectEvents(entry, (event) => event.closed === peer);
    }
    if (closed.length > 0) await this.#collectFrames(entry);
  }

  /** After the object's close frame and the client's reply, workerd may leave the connection open. */
  async #nextFrame(entry, peer, client) {
    if (entry.action === "close" && entry.peer === peer) return client.next();
    await until("a frame", () => client.hasEvent || client.socket.readyState === client.socket.CLOSING, { pollMs: 5 });
    if (!client.hasEvent) {
      await this.#collectEvents(entry, (event) => event.closed === peer);
      client.socket.terminate();
    }
    return client.next();
  }

  disconnect() {
    for (const { socket } of this.#peers.values()) socket.terminate();
  }
}
