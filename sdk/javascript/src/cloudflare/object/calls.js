// Runs a stub's `fetch` and RPC calls. A thrown error is part of the reply, because a failed call would roll back.

import { firstValue } from "../../header-pairs.js";
import { report } from "../../mistake.js";
import { sourceOfContent } from "../../web/content-coding.js";
import { requestOfParts } from "../../web/request.js";
import { Response, givenStatusTextOf, pairsOfResponse, takeText } from "../../web/response.js";
import { DurableObject } from "../modules/workers.js";
import { encodeResult, valuesOf } from "../rpc-values.js";
import { encodeThrown } from "../thrown-values.js";
import { encodeHttpMessage } from "../wire.js";
import { takeFiniteBody } from "./finite-body.js";

/** @import { Message, Payload, RequestHead } from "../wire.js" */
/** @import { Instance, Session } from "./session.js" */

const RESERVED = new Set(["alarm", "constructor", "dup", "webSocketClose", "webSocketError", "webSocketMessage"]);

/** @type {(instance: Instance, head: RequestHead, body: Uint8Array | null) => unknown} */
export function fetchFrom(instance, { url, method, headers, cf }, body) {
  if (typeof instance.fetch !== "function") throw new Error("Handler does not export a fetch() function.");
  // A body that was sent as a stream stays one, so that it has no length when it is forwarded.
  const content = body !== null && firstValue(headers, "content-length") === undefined ? sourceOfContent(body) : body;
  return instance.fetch(requestOfParts(url, method, headers, content, "manual", cf));
}

/** @param {unknown} result */
export function expectResponse(result) {
  if (result instanceof Response) return result;
  throw new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'.");
}

/** @param {Response} response */
function encodeResponse(response) {
  const { status } = response;
  if (status === 101) throw new TypeError('Worker tried to return a WebSocket in a response to a request which did not contain the header "Upgrade: websocket".');
  const head = { status, statusText: givenStatusTextOf(response), headers: pairsOfResponse(response) };
  const body = takeText(response) ?? takeFiniteBody(response);
  return body instanceof Promise ? body.then((bytes) => encodeHttpMessage(head, bytes)) : encodeHttpMessage(head, body);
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

/** @type {(session: Session, method: string, message: Message) => Promise<Payload>} */
export async function answerCall(session, method, { head, body }) {
  const instance = session.readyInstance(head.name) ?? (await session.instance());
  try {
    const result = await (method === "fetch" ? fetchFrom(instance, head, body) : invoke(instance, head, valuesOf(head)));
    const reply = method === "fetch" ? encodeResponse(expectResponse(result)) : encodeResult(result, takeFiniteBody);
    return reply instanceof Promise ? await reply : reply;
  } catch (error) {
    report("uncaught exception", error);
    return encodeThrown(error);
  }
}
