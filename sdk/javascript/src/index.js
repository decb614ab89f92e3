// Shard handlers in JavaScript: what a guest exports, and what it works with. README.md shows it at work.

import { decode, encode } from "#engine";

import { bytesOf, isBytes } from "./bytes.js";
import { fail } from "./fail.js";
import { Conflict, Failed, Failure, Invalid, NotFound } from "./failure.js";
import { headerPairs } from "./header-pairs.js";
import { log } from "./log.js";
import { parameterOf } from "./parameters.js";
import { place, placement } from "./place.js";
import { askerOf, frameOf, senderOf, socketOf } from "./sender.js";
import { setting } from "./setting.js";
import { state } from "./state.js";

export { call, internal, query } from "./class/decorators.js";
export { Durable } from "./class/durable.js";
export { FetchError } from "./fetch-error.js";
export { Conflict, decode, encode, Failed, Failure, Invalid, log, NotFound, place, placement, state };

/** One call, as the guest gets it. */
export class Request {
  constructor({ key, method, headers, body }) {
    this.key = key;
    this.method = method;
    this.headers = headers;
    this.body = body;
  }

  /** The first header of a name; undefined where there is none. */
  header(name) {
    const lower = name.toLowerCase();
    return this.headers.find(([other]) => other === lower)?.[1];
  }

  /** The workload and the key whose message this is; undefined where it is none. */
  get sender() {
    return senderOf(this.headers);
  }

  /** The workload and the key whose question this is; neither where all objects are asked. */
  get asker() {
    return askerOf(this.headers);
  }

  /** The id of the socket whose message, or whose end, this is. */
  get socket() {
    return socketOf(this.headers);
  }

  /** The frame type of the WebSocket message that this call delivers. */
  get frame() {
    return frameOf(this.headers);
  }

  /** The first parameter with this name in the URL that opened the feed or WebSocket. */
  param(name) {
    const invalid = () => new Invalid("the URL parameters must be percent-encoded UTF-8");
    return parameterOf(this.header("shardloom-params") ?? "", name, invalid);
  }

  /** The body as text. */
  text() {
    const text = decode(this.body);
    if (text === undefined) throw new Invalid("the body must be UTF-8");
    return text;
  }

  /** The body as the JSON value that it is. */
  json() {
    const text = this.text();
    try {
      return JSON.parse(text);
    } catch (error) {
      throw new Invalid(`the body must be JSON: ${error.message}`);
    }
  }
}

/** What the caller gets; `reply`, `text` and `json` make one. */
export class Reply {
  constructor(body, headers) {
    this.body = body;
    this.headers = headers;
  }
}

/** A reply of text or bytes, with headers. */
export function reply(body = "", headers = {}) {
  return new Reply(bytesOf(body), headerPairs(headers));
}

/** A reply of text. */
export function text(body) {
  return reply(body, { "content-type": "text/plain; charset=utf-8" });
}

/** A reply of JSON. */
export function json(value) {
  const body = JSON.stringify(value);
  if (body === undefined) throw new TypeError(`${typeof value} cannot be serialized as JSON`);
  return reply(body, { "content-type": "application/json" });
}

/**
 * Makes the component's export of a function from request to reply: `export const handler = serve(request => ...)`.
 *
 * The function may be async, and may also return text, bytes, or nothing. A Failure that it throws refuses the request; anything else that it
 * throws is logged and traps.
 */
export function serve(answer) {
  return {
    handle(request) {
      try {
        const result = answer(new Request(request));
        return typeof result?.then === "function" ? Promise.resolve(result).then(lowered).catch(fail) : lowered(result);
      } catch (error) {
        fail(error);
      }
    },
  };
}

function lowered(result) {
  const { headers, body } = replied(result);
  return { headers, body };
}

/** The same of a table of functions by the request's method; another method is invalid. */
export function methods(table) {
  const names = Object.keys(table);
  return serve((request) => {
    if (!Object.hasOwn(table, request.method)) {
      throw new Invalid(`there is no method ${JSON.stringify(request.method)}: ${names.join(", ")}`);
    }
    return table[request.method](request);
  });
}

function replied(result) {
  if (result instanceof Reply) return result;
  if (result === undefined) return reply();
  if (typeof result === "string") return text(result);
  if (isBytes(result)) return reply(result);
  throw new TypeError("a handler must return a reply, a string, a Uint8Array or nothing: wrap other values in json()");
}

/** A setting of the deployment (`--config KEY=VALUE`); undefined where it is not set. */
export function config(key) {
  return setting(key, Failed);
}
