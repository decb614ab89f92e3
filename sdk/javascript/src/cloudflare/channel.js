// Sends the calls of one stub to its object, in the order in which they were made.

/// <reference path="./manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { decode } from "#engine";

import { PLAIN_CALL, callObject } from "../inner-call.js";
import { requestScope } from "./request-scope.js";
import { decodeThrown } from "./thrown-values.js";
import { decodeMessage } from "./wire.js";

/** @import { Message, Payload } from "./wire.js" */
/** @typedef {{ startNext: ((value?: unknown) => void) | undefined }} Turn A call's position in the order. */

/**
 * @param {string} key
 * @param {import("shardloom:shard/objects@0.1.0").Failure} failure
 */
function errorOf(key, { status, body }) {
  const { code, detail, executed, retryable } = JSON.parse(decode(body) ?? "");
  const error = new Error(`the call to ${key} failed (${code})${detail ? `: ${detail}` : ""}`);
  return Object.assign(error, { executed, retryable, overloaded: status === 429 || code === "overloaded" });
}

export class Channel {
  /** @type {Turn | undefined} That of the latest call, until it finishes. */
  #lastTurn;

  /**
   * @param {string} key
   * @param {string | undefined} name
   */
  constructor(key, name) {
    this.key = key;
    this.name = name;
  }

  /**
   * Returns the converted reply, or throws what the object has thrown.
   *
   * @template T
   * @param {"fetch" | "rpc"} method
   * @param {Payload | Promise<Payload>} message
   * @param {(reply: Message) => T} convert
   */
  async send(method, message, convert) {
    // An object's event has no scope, because it waits for all of its calls anyway.
    const scope = requestScope();
    const previous = this.#lastTurn;
    /** @type {Turn} */
    const turn = (this.#lastTurn = { startNext: undefined });
    scope?.beginStubCall();
    let bytes;
    try {
      if (previous !== undefined) await new Promise((resolve) => (previous.startNext = resolve));
      const body = message instanceof Promise ? await message : message;
      bytes = await callObject({ workload: manifest.workload, key: this.key, method, subject: "", options: PLAIN_CALL, body });
    } catch (error) {
      const { payload } = Object(error);
      throw payload?.body instanceof Uint8Array ? errorOf(this.key, payload) : error;
    } finally {
      if (turn.startNext === undefined) this.#lastTurn = undefined;
      else turn.startNext();
      scope?.endStubCall();
    }
    const reply = decodeMessage(bytes);
    if (!("error" in reply.head)) return convert(reply);
    throw decodeThrown(reply.head, method === "rpc" ? this.key.slice(this.key.indexOf("/") + 1) : undefined);
  }
}
