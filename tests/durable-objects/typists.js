// Clients that type without a pause, and record which words were acknowledged. They never repeat an acknowledged word,
// so nothing repairs a lost edit.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import * as decoding from "lib0/decoding";
import * as encoding from "lib0/encoding";
import * as Y from "yjs";

const KEYSTROKE_MS = 200;
/** The first two numbers of a Yjs message that carries an update. */
const UPDATE_PREFIX = [0, 2];

class Typist {
  /** @type {string[]} */
  acknowledged = [];
  #isTyping = true;
  /** @type {Promise<void> | undefined} */
  #typing;

  start() {
    this.#typing = (async () => {
      for (let count = 0; this.#isTyping; count++) {
        // A word without an acknowledgement may or may not be saved.
        await this.type(`w${count}`).catch(() => {});
        await sleep(KEYSTROKE_MS);
      }
    })();
  }

  async stop() {
    this.#isTyping = false;
    await this.#typing;
  }

  /** Returns the acknowledged words that are not stored. */
  async unsaved() {
    const saved = new Set(await this.saved());
    assert.ok(!saved.has("rejected"), `${this.key} has saved the change of a rejected call`);
    return this.acknowledged.filter((word) => !saved.has(word));
  }
}

/** Types into the class of `sdk/javascript/test/deployed/draft.ts`. */
export class ClassTypist extends Typist {
  /**
   * @param {import("../../sdk/client-javascript/client.js").Client} client
   * @param {string} key
   */
  constructor(client, key) {
    super();
    this.key = key;
    this.object = client.object("draft", key);
  }

  /** @param {string} word */
  async type(word) {
    await this.object.type(word);
    this.acknowledged.push(word);
  }

  reject() {
    return assert.rejects(this.object.reject(), /not allowed/);
  }

  saved() {
    return this.object.saved();
  }
}

/** Types into a document of `y-partyserver`. The server's broadcast of an update is its acknowledgement. */
export class YjsTypist extends Typist {
  /** @type {import("ws").WebSocket | undefined} */
  #socket;
  #connections = 0;

  /**
   * @param {import("./deployment.js").Deployment} deployment
   * @param {import("./endpoint.js").Endpoint[]} endpoints One for each node.
   * @param {string} key
   */
  constructor(deployment, endpoints, key) {
    super();
    this.deployment = deployment;
    this.endpoints = endpoints;
    this.key = key;
  }

  async #connect() {
    if (this.#socket !== undefined && this.#socket.readyState === this.#socket.OPEN) return this.#socket;
    const endpoint = this.endpoints[this.#connections++ % this.endpoints.length];
    const socket = (this.#socket = new endpoint.WebSocket(`ws://${endpoint.address}/parties/draft/${this.key}`));
    socket.on("error", () => {});
    socket.on("message", (data) => this.#receive(data));
    await once(socket, "open");
    return socket;
  }

  /** @param {Uint8Array} data */
  #receive(data) {
    const decoder = decoding.createDecoder(data);
    if (!UPDATE_PREFIX.every((number) => decoding.readVarUint(decoder) === number)) return;
    const document = new Y.Doc();
    Y.applyUpdate(document, decoding.readVarUint8Array(decoder));
    this.acknowledged.push(document.getText().toString().trim());
  }

  /** @param {string} word */
  async type(word) {
    // A document of its own makes the update independent of all others.
    const [document, encoder] = [new Y.Doc(), encoding.createEncoder()];
    document.getText().insert(0, `${word} `);
    for (const number of UPDATE_PREFIX) encoding.writeVarUint(encoder, number);
    encoding.writeVarUint8Array(encoder, Y.encodeStateAsUpdate(document));
    (await this.#connect()).send(encoding.toUint8Array(encoder));
  }

  async stop() {
    await super.stop();
    this.#socket?.terminate();
  }

  /** Sends a request that the program rejects, and calls that the SDK rejects. */
  async reject() {
    const { cluster, workload } = this.deployment;
    const key = encodeURIComponent(await this.deployment.keyOf(`Draft/${this.key}`));
    assert.equal((await this.endpoints[0].request(`/parties/draft/${this.key}`)).status, 404);
    for (const method of ["fetch", "missing"]) await assert.rejects(cluster.ask("POST", `/v1/call/${workload}/${key}?method=${method}`, 5), /: 400 /);
  }

  async saved() {
    return (await this.endpoints[0].json(`/?draft&saved=${this.key}`)).split(" ");
  }
}
