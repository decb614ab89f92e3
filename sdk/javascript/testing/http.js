// wasi:http 0.3 in memory: its classes as a guest on QuickJS sees them, and how a test makes and reads them.

import { encode } from "#engine";

import { owningCall } from "../src/context.js";
import { HOP_BY_HOP } from "../src/header-pairs.js";
import { bodyOf } from "./channels.js";

const NAME = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/;

/** The future that reports how sending went. */
const SENT = { [Symbol.dispose]() {} };

export class Fields {
  constructor() {
    this.entries = [];
  }

  append(name, value) {
    if (!NAME.test(name) || value.some((byte) => byte === 127 || (byte < 32 && byte !== 9))) throw failing("invalid-syntax");
    if (HOP_BY_HOP.includes(name.toLowerCase())) throw failing("forbidden");
    this.entries.push([name.toLowerCase(), value]);
  }

  copyAll() {
    return this.entries.slice();
  }
}

export class Request {
  constructor(asked) {
    this.asked = asked;
  }

  /** One that a guest sends. */
  static new(headers, contents, trailers) {
    return [Object.assign(new Request({}), { headers, contents, trailers }), SENT];
  }

  setMethod({ tag, val }) {
    this.asked.method = val ?? tag.toUpperCase();
  }

  setScheme({ tag }) {
    this.asked.scheme = tag.toLowerCase();
  }

  setAuthority(authority) {
    this.asked.authority = authority;
  }

  setPathWithQuery(target) {
    this.asked.target = target;
  }

  getMethod() {
    const tag = this.asked.method.toLowerCase();
    const known = ["get", "head", "post", "put", "delete", "connect", "options", "trace", "patch"];
    return known.includes(tag) ? { tag } : { tag: "other", val: this.asked.method };
  }

  getPathWithQuery() {
    return this.asked.target;
  }

  getScheme() {
    return { tag: this.asked.scheme.toUpperCase() };
  }

  getAuthority() {
    return this.asked.authority;
  }

  getHeaders() {
    const fields = new Fields();
    for (const [name, value] of this.asked.headers) {
      // A gateway receives this header, although no component can send it.
      if (name.toLowerCase() === "upgrade") fields.entries.push(["upgrade", encode(value)]);
      else fields.append(name, encode(value));
    }
    return fields;
  }

  static consumeBody(request) {
    const { body } = request.asked;
    // Two parts, as a body that has some length comes in more than one.
    const half = Math.ceil(body.length / 2);
    const parts = [body.slice(0, half), body.slice(half)].filter((part) => part.length > 0);
    return bodyOf(parts);
  }
}

export class Response {
  static new(headers, contents, trailers) {
    const response = new Response();
    const tasksEnded = new Promise((resolve) => owningCall()?.defer(resolve) ?? resolve());
    Object.assign(response, { headers, contents, trailers, tasksEnded, status: 200 });
    return [response, SENT];
  }

  setStatusCode(status) {
    if (!Number.isInteger(status) || status < 0 || status > 0xffff) throw new TypeError(`${status} is not a u16`);
    if (status < 100 || status > 999) throw failing();
    this.status = status;
  }

  /** One that another host has answered; `error` is the cause for which its body breaks off. */
  static answered({ status, headers, chunks, error }) {
    const fields = new Fields();
    fields.entries = headers.map(([name, value]) => [name, encode(value)]);
    return Object.assign(new Response(), { status, headers: fields, chunks, error });
  }

  getStatusCode() {
    return this.status;
  }

  getHeaders() {
    return this.headers;
  }

  static consumeBody({ chunks, error }) {
    return bodyOf(chunks, error);
  }
}

/** A request as the host gives it. */
export function incoming(asked) {
  return new Request(asked);
}

/** A response, or the headers and the body of a request, as the host takes them. */
export async function outgoing({ status, headers, contents, trailers }) {
  const parts = [];
  for (let part; contents !== null && (part = await contents.read()) !== null; ) parts.push(part);
  if ((await trailers.read())?.tag !== "ok") throw new Error("the body is incomplete: see world.logged for the reason");
  const text = headers.copyAll().map(([name, value]) => [name, Buffer.from(value).toString()]);
  return { status, headers: text, body: Uint8Array.from(Buffer.concat(parts)) };
}

/** What QuickJS throws for the error of an import's result. */
export function failing(tag) {
  return Object.assign(new Error("[object Object] (see error.payload)"), { payload: tag && { tag } });
}
