// Runs a stub's `fetch` and RPC calls. A thrown error is part of the reply, because a failed call would roll back.

import { log } from "../../log.js";
import { report } from "../../mistake.js";
import { headersOfPairs, pairsOfHeaders } from "../../web/headers.js";
import { Request } from "../../web/request.js";
import { Response } from "../../web/response.js";
import { DurableObject } from "../modules/workers.js";
import { encodeResult, valuesOf } from "../rpc-values.js";
import { encodeMessage, readBody } from "../wire.js";

/** @import { RequestHead } from "../wire.js" */
/** @import { Instance, Session } from "./session.js" */

const RESERVED = new Set(["alarm", "constructor", "dup", "webSocketClose", "webSocketError", "webSocketMessage"]);

/** @type {(instance: Instance, head: RequestHead, body: Uint8Array | null) => Promise<Response>} */
export async function fetchFrom(instance, { url, method, headers, cf }, body) {
  if (typeof instance.fetch !== "function") throw new Error("Handler does not export a fetch() function.");
  const response = await instance.fetch(new Request(url, { method, headers: headersOfPairs(headers), body, cf, redirect: "manual" }));
  if (!(response instanceof Response)) throw new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'.");
  return response;
}

/** @param {Response} response */
async function encodeResponse(response) {
  const { status, statusText, headers } = response;
  if (status === 101) throw new TypeError('Worker tried to return a WebSocket in a response to a request which did not contain the header "Upgrade: websocket".');
  if (headers.get("content-type")?.startsWith("text/event-stream")) {
    log.warn?.("Shardloom does not support streaming responses from an object: it is blocked, and sends nothing, until the stream ends");
  }
  return encodeMessage({ status, statusText, headers: pairsOfHeaders(headers) }, await readBody(response));
}

/** @type {(instance: Instance, call: { member: string, isCall: boolean }, args: unknown[]) => unknown} */
function invoke(instance, { member, isCall }, args) {
  if (!(instance instanceof DurableObject)) {
    throw new TypeError("The receiving Durable Object does not support RPC, because its class was not declared with `extends DurableObject`.");
  }
  if (RESERVED.has(member)) throw new TypeError(`'${member}' is a reserved method and cannot be called over RPC.`);
  // Fields, such as `env`, are private.
  const isExposed = member in Object.getPrototypeOf(instance) && !(member in Object.prototype);
  if (!isExposed) throw new TypeError(`The RPC receiver does not implement the method "${member}".`);
  const value = Reflect.get(instance, member);
  if (!isCall) return value;
  if (typeof value !== "function") throw new TypeError(`"${member}" is not a function.`);
  return value.apply(instance, args);
}

/** @param {unknown} error */
function encodeError(error) {
  try {
    return encodeMessage({ error });
  } catch {
    // One of its properties cannot be cloned.
    const { name = "Error", message = "the object threw a value that cannot be cloned" } = Object(error);
    return encodeMessage({ error: Object.assign(new Error(message), { name: String(name) }) });
  }
}

/** @type {(session: Session, method: string, message: { head: any, body: Uint8Array | null }) => Promise<Uint8Array>} */
export async function answerCall(session, method, { head, body }) {
  const instance = session.readyInstance(head.name) ?? (await session.instance());
  try {
    if (method === "fetch") return await encodeResponse(await fetchFrom(instance, head, body));
    const reply = encodeResult(await invoke(instance, head, valuesOf(head)));
    return reply instanceof Promise ? await reply : reply;
  } catch (error) {
    report("uncaught exception", error);
    return encodeError(error);
  }
}
