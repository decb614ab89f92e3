// The shard handler that runs all Durable Object classes of a Worker. Each event is one call.

import { encode } from "#engine";

import { TIMEOUTS_HEADER, WAKE } from "../../class/definition.js";
import { Invocation } from "../../class/invocation.js";
import { fail } from "../../fail.js";
import { Failed, Invalid } from "../../failure.js";
import { report } from "../../mistake.js";
import * as timers from "../../timers.js";
import { CRON_TIMER } from "../cron/names.js";
import { isId, keyOfName } from "../id.js";
import { ALARM } from "../storage/alarm.js";
import { encodeThrown } from "../thrown-values.js";
import { decodeMessage } from "../wire.js";
import { answerCall } from "./calls.js";
import { Session } from "./session.js";
import { acceptHeaders, onClose, onConnect, onMessage, socketIdOf } from "./socket-hooks.js";

/** @typedef {Map<string, import("./session.js").ObjectClass>} Classes */

const NO_BYTES = new Uint8Array();
/** @type {[string, string][]} */
const NO_HEADERS = [];

/**
 * With this code, the node keeps the instance and its unsaved changes. No other failure starts with text of the program's.
 *
 * @param {string} message
 */
const notAnEvent = (message) => new Invalid(`[shardloom:unknown-method] ${message}`);

/**
 * @param {Classes} classes
 * @param {string} key `CLASS/ID`, or `CLASS/NAME` for the method `key`.
 */
function parseKey(classes, key) {
  const [className = "", ...rest] = key.split("/");
  const Class = classes.get(className);
  if (Class && rest.length > 0) return { Class, className, suffix: rest.join("/") };
  throw new Invalid(`the key ${JSON.stringify(key)} must start with a class of this version: ${[...classes.keys()].map((name) => `${name}/`).join(", ")}`);
}

/**
 * @param {Classes} classes
 * @param {string} name `CLASS/NAME`
 */
function lookUpKey(classes, name) {
  const { className, suffix } = parseKey(classes, name);
  const key = keyOfName(className, suffix, "");
  // A script that converts twice would otherwise act on another object.
  if (isId(className, suffix)) throw notAnEvent(`${name} is already a key. If the program uses that ID as a name, its key is ${key}`);
  return key;
}

/**
 * Returns the message of a stub's call, or undefined for another event.
 *
 * @param {Invocation} invocation
 */
function messageOf({ hook, request }) {
  if (hook !== undefined || request.method === WAKE || request.method === ALARM) return undefined;
  try {
    const message = decodeMessage(request.body);
    if (typeof message.head === "object" && message.head !== null) return message;
  } catch {
    // The same error serves for both.
  }
  throw notAnEvent(`the method ${request.method} is for the Worker, and this body is not one of its messages`);
}

/** @type {(session: Session, invocation: Invocation, message: ReturnType<typeof messageOf>) => Promise<import("../wire.js").Payload | void> | void} */
function runEvent(session, invocation, message) {
  const { hook, request } = invocation;
  if (message !== undefined) return answerCall(session, request.method, message);
  if (hook === "connect") return onConnect(session, invocation);
  if (hook === "message") return onMessage(session, invocation);
  if (hook === "close") return onClose(session, invocation);
  if (request.method === WAKE) return session.background.wake(invocation);
  return session.alarm.fire(request.body, () => session.instance());
}

/** @param {Invocation} invocation */
function expectEvent({ from, request, isResident }) {
  if (from === "" && request.method !== "fetch" && request.method !== "rpc") {
    throw notAnEvent(`there is no method ${JSON.stringify(request.method)}: key. Call a Durable Object through its Worker`);
  }
  if (!isResident) throw new Failed("Durable Objects need resident instances: deploy the directory of the Wrangler file, not this component");
}

/** @param {Record<string, import("./session.js").ObjectClass>} exported */
export function serveObjects(exported) {
  const classes = new Map(Object.entries(exported));
  for (const [name, Class] of classes) {
    if (typeof Class !== "function") throw new TypeError(`the export ${name} is not a class`);
  }
  /** @type {Session | undefined} */
  let resident;
  let isStubCall = false;

  /** @type {(session: Session, error: Error) => unknown} */
  function onAbort(session, error) {
    resident = undefined;
    // The node would send the body of a socket hook's reply to the client.
    return session.alarm.takeFailureReply() ?? { headers: NO_HEADERS, body: isStubCall ? encodeThrown(error) : NO_BYTES };
  }

  /** @param {import("shardloom:shard/handler@0.1.0").Request} request */
  async function handle(request) {
    const invocation = new Invocation(request);
    const { hook } = invocation;
    /** @type {Session} */
    let session;
    /** @type {ReturnType<typeof messageOf>} */
    let message;
    try {
      if (hook === "authorize") return { headers: acceptHeaders(invocation), body: NO_BYTES };
      if (request.method === "key") return { headers: NO_HEADERS, body: encode(`${lookUpKey(classes, request.key)}\n`) };
      expectEvent(invocation);
      message = messageOf(invocation);
      isStubCall = message !== undefined;
      session = resident ??= new Session(parseKey(classes, request.key).Class, request.key, hook === "connect" ? socketIdOf(invocation) : undefined, onAbort);
    } catch (error) {
      if (invocation.from !== `timer ${CRON_TIMER}`) fail(error);
      // An earlier version had cron triggers.
      timers.cancel(CRON_TIMER);
      return { headers: NO_HEADERS, body: NO_BYTES };
    }
    try {
      const body = (await session.run(() => runEvent(session, invocation, message))) ?? NO_BYTES;
      while (session.isExtended) await session.runExtensions();
      session.flush();
      const reply = session.alarm.takeFailureReply() ?? { headers: NO_HEADERS, body };
      return session.background.hasTimeouts ? { ...reply, headers: [...reply.headers, [TIMEOUTS_HEADER, "pending"]] } : reply;
    } catch (error) {
      // That call already has its reply.
      if (session.isAborted) return undefined;
      resident = undefined;
      // A trap makes the node retry a timer or a close hook. A rejection gives a caller the message.
      if (invocation.from !== "") fail(error);
      report("the object was reset", error);
      fail(new Failed(`the object was reset: ${error}`));
    }
  }

  return { handle };
}
