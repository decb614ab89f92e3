// The shard handler of a class. `docs/design/classes.md` defines the calling convention.

import { decode, encode } from "#engine";

import { owningCall } from "../context.js";
import { fail } from "../fail.js";
import { Failed, Invalid } from "../failure.js";
import { TIMEOUTS_HEADER, WAKE, checkFields } from "./definition.js";
import { frameContent, parseArguments, stringify } from "./encoding.js";
import { Background, socketsOf } from "./features.js";
import { Invocation, PROMOTED_HEADER } from "./invocation.js";
import { watchFields } from "./lost-fields.js";
import { Session } from "./session.js";
import { CALL_METHOD, answerStepCall } from "./step-call.js";
import { validate } from "./validation.js";

/** @typedef {import("./definition.js").Definition} Definition */
/** @typedef {import("./definition.js").Method} Method */
/** @typedef {import("shardloom:shard/handler@0.1.0").Reply} Reply */

const NO_BYTES = new Uint8Array();
/** @type {Reply} */
const EMPTY = { headers: [], body: NO_BYTES };
/** @type {Reply} */
const EMPTY_FEED = { headers: [["shardloom-feed", "$socket"]], body: NO_BYTES };

/** @type {Session | undefined} The session of the object that is being constructed. */
let constructing;

/** @param {object} object */
export function takeSession(object) {
  const session = constructing;
  constructing = undefined;
  if (session !== undefined) return session;
  const { name } = object.constructor;
  throw new TypeError(`new ${name}() is not allowed, because the SDK creates the objects: export the class itself, and use world.object(${name}, key) in tests`);
}

/** @param {Session} session */
function construct(session) {
  constructing = session;
  try {
    return new session.definition.Class();
  } finally {
    constructing = undefined;
  }
}

/**
 * Constructs the object as the next call would, but without letting it write.
 *
 * @param {Session} session
 */
function constructAgain({ definition, key, invocation }) {
  return construct(Object.assign(new Session(definition, key), { invocation, reader: "the check of changed fields" }));
}

/**
 * Returns the session's object, and constructs it on first use.
 *
 * @param {Session} session
 */
function objectOf(session) {
  if (session.object !== undefined) return session.object;
  const { definition } = session;
  const object = (session.object = construct(session));
  const fields = Object.keys(object);
  if (fields.length > 0) {
    checkFields(definition, fields);
    // Replay gives the fields of a workflow their values again.
    const isReplayed = definition.isWorkflow && session.invocation?.request.method === "$turn";
    if (!definition.settings.resident && !isReplayed) watchFields(session, object, fields, () => constructAgain(session));
  }
  return object;
}

/**
 * @param {unknown} value
 * @returns {value is PromiseLike<unknown>}
 */
const isThenable = (value) => typeof value === "object" && value !== null && typeof Object(value).then === "function";

/**
 * @param {Session} session
 * @param {Invocation} invocation
 * @param {string} name
 */
function authorize(session, invocation, name) {
  if (!session.definition.hasAuthorize) return;
  const object = objectOf(session);
  const { reader } = session;
  session.reader = "authorize";
  const verdict = object.authorize?.(name, invocation);
  session.reader = reader;
  if (isThenable(verdict)) throw new TypeError("authorize returned a promise, but it must be synchronous");
  invocation.isRejected = !verdict;
  if (!verdict) throw new Failed(`not authorized to ${name === "onConnect" ? "connect" : `call ${name}`}`);
}

/**
 * Runs the authorized part of a call, together with the object's background work.
 *
 * @param {Session} session
 * @param {() => Reply | Promise<Reply>} work
 */
function withBackground(session, work) {
  if (!session.definition.hasBackground || !session.invocation?.isResident || session.reader !== undefined) return work();
  return (session.background ??= new Background()).run(objectOf(session), work);
}

/** @param {Definition} definition */
function expectSockets({ name, hasSockets }) {
  if (!hasSockets) throw new Invalid(`${name} does not accept WebSockets: add onConnect, onMessage or onClose`);
}

/**
 * Returns the method that a request may run. Helpers and internal methods look like missing ones to a client.
 *
 * @param {Definition} definition
 * @param {Invocation} invocation
 */
function methodOf(definition, { request, from, isQuery, isInterruptCheck }) {
  const method = definition.methods.get(request.method);
  if (method === undefined || (method.kind === "internal" && !from.startsWith("timer") && !from.startsWith("message"))) {
    const known = definition.publicNames.length > 0 ? `: ${definition.publicNames.join(", ")}` : "";
    throw new Invalid(`${definition.name} has no public method ${JSON.stringify(request.method)}. Only methods with @call or @query are public${known}`);
  }
  if (method.kind !== "query" && isQuery && !isInterruptCheck) {
    throw new Invalid(`${definition.name}.${method.name} is not a query: call it with POST, or give it @query to query it or subscribe to it`);
  }
  return method;
}

/**
 * A query that waited would delay the object's commits.
 *
 * @param {Method} method
 */
function forbidWaiting({ name }) {
  owningCall()?.forbidWaiting(`the query ${name} cannot wait for I/O or a timer, such as fetch or setTimeout: await only state, SQL and computation, or use @call`);
}

/**
 * @param {Method} method
 * @param {unknown} result
 * @returns {Reply}
 */
function replyOf(method, result) {
  if (result === undefined) return { headers: method.emptyHeaders, body: NO_BYTES };
  return { headers: method.headers, body: encode(stringify(result, method.resultName)) };
}

/**
 * @param {Session} session
 * @param {Invocation} invocation
 * @param {Method} method
 * @param {unknown[]} values
 * @returns {Reply | Promise<Reply>}
 */
function invoke(session, invocation, method, values) {
  if (invocation.isInterruptCheck) return EMPTY;
  const result = method.body.apply(objectOf(session), values);
  if (!isThenable(result)) return replyOf(method, result);
  if (method.kind === "query") forbidWaiting(method);
  return Promise.resolve(result).then((value) => replyOf(method, value));
}

/**
 * @param {Invocation} invocation
 * @param {boolean} isQuery
 * @returns {unknown[]}
 */
function argumentsOf(invocation, isQuery) {
  const { request } = invocation;
  const isInUrl = request.body.length === 0;
  if (isInUrl && (!isQuery || invocation.search === "")) return [];
  return parseArguments(isInUrl ? (invocation.params.args ?? "") : decode(request.body));
}

/**
 * @param {Session} session
 * @param {Invocation} invocation
 * @returns {Reply | Promise<Reply>}
 */
function runMethod(session, invocation) {
  const { from, request } = invocation;
  if (request.method === CALL_METHOD && from.startsWith("message")) return answerStepCall(session, invocation, () => runMethod(session, invocation));
  if (request.method === WAKE && from === `timer ${WAKE}`) {
    session.reader = undefined;
    // The timer can outlive the version that had background work.
    return withBackground(session, () => session.background?.wake(invocation).then(() => EMPTY) ?? EMPTY);
  }
  if (request.method === "" && invocation.isQuery && invocation.header("accept") === "text/event-stream") {
    // A browser hides why a handshake failed, so the client repeats it as a subscription.
    expectSockets(session.definition);
    authorize(session, invocation, "onConnect");
    return EMPTY_FEED;
  }
  invocation.isRejected = true;
  const method = methodOf(session.definition, invocation);
  invocation.isRejected = false;
  const isQuery = method.kind === "query";
  session.reader = isQuery ? `the query ${method.name}` : invocation.isInterruptCheck ? "authorize" : undefined;
  if (session.definition.hasAuthorize && (from === "" || !/^(timer|message|question)/.test(from))) {
    for (const name of method.authorizedAs) authorize(session, invocation, name);
  }
  const given = argumentsOf(invocation, isQuery);
  const values = method.schemas === undefined ? given : validate(method.name, method.schemas, given);
  if (!(values instanceof Promise)) return withBackground(session, () => invoke(session, invocation, method, values));
  if (isQuery) forbidWaiting(method);
  return values.then((valid) => withBackground(session, () => invoke(session, invocation, method, valid)));
}

/**
 * @param {unknown} result
 * @returns {Reply}
 */
function frameReply(result) {
  if (result === undefined) return EMPTY;
  const content = frameContent(result);
  return typeof content === "string" ? { headers: [["shardloom-frame", "text"]], body: encode(content) } : { headers: [["shardloom-frame", "binary"]], body: content };
}

/**
 * @param {Session} session
 * @param {Invocation} invocation
 */
function runHook(session, invocation) {
  const { definition } = session;
  const { hook, isInterruptCheck } = invocation;
  session.reader = hook === "authorize" ? "authorize" : isInterruptCheck ? "isInterrupt" : undefined;
  // A socket can outlive the version that accepted it.
  if (!definition.hasSockets && hook === "close") return EMPTY;
  expectSockets(definition);
  if (hook === "authorize" || hook === "connect" || isInterruptCheck) authorize(session, invocation, "onConnect");
  if (hook !== "authorize") return withBackground(session, () => callHook(session, invocation));
  /** @type {[string, string][]} */
  const headers = [["shardloom-socket", "hooks"]];
  const protocol = invocation.protocol(definition.protocols);
  if (protocol !== undefined) headers.push(["sec-websocket-protocol", protocol]);
  return { headers, body: NO_BYTES };
}

/**
 * @param {Session} session
 * @param {Invocation} invocation
 */
function callHook(session, invocation) {
  const { hook, from, request, isInterruptCheck } = invocation;
  const object = objectOf(session);
  const id = from.slice("socket ".length);
  // A check precedes the node's own test, and `onReset` may have closed the socket after that test.
  const mayBeClosed = isInterruptCheck || (session.background !== undefined && hook !== "close");
  if (mayBeClosed && socketsOf(session).get(id) === undefined) return EMPTY;
  const socket = socketsOf(session).handle(id, hook === "close" ? request.body : undefined);
  const data = hook !== "message" || invocation.isBinary ? request.body : decode(request.body);
  if (isInterruptCheck) return frameReply(Boolean(object.isInterrupt?.(socket, data)));
  let result;
  if (hook === "connect") result = object.onConnect?.(socket);
  else if (hook === "close") result = object.onClose?.(socket);
  else result = object.onMessage?.(socket, data);
  const reply = hook === "close" ? () => EMPTY : frameReply;
  return isThenable(result) ? Promise.resolve(result).then(reply) : reply(result);
}

/**
 * Returns the running call if it must finish the work that its method has not awaited.
 *
 * @param {Session} session
 * @param {Invocation} invocation
 */
function strictCall(session, { request }) {
  const call = owningCall();
  if (call === undefined) return undefined;
  // A query changes nothing, and a workflow's steps have their own rules.
  if (session.reader !== undefined || (session.definition.isWorkflow && request.method.startsWith("$"))) call.isStrict = false;
  return call.isStrict ? call : undefined;
}

/**
 * Returns the handler for one instance of the component.
 *
 * @param {Definition} definition
 */
export function handlerFor(definition) {
  /** @type {Session | undefined} */
  let resident;

  /** @type {(session: Session, reply: Reply) => Reply} */
  function succeed(session, reply) {
    session.flush();
    const outcome = session.invocation?.outcome;
    if (session.isStale) resident = session.successor();
    else if (session.invocation?.isResident) resident = session;
    else if (session.invocation?.wantsPromotion) reply = { ...reply, headers: [...reply.headers, [PROMOTED_HEADER, "true"]] };
    session.invocation = undefined;
    // The node copies the memory before the next call, and restores it if that call fails.
    if (session.background?.hasTimeouts) reply = { ...reply, headers: [...reply.headers, [TIMEOUTS_HEADER, "checkpoint"]] };
    return outcome === undefined ? reply : { ...reply, headers: [...reply.headers, ["shardloom-outcome", outcome]] };
  }

  /** @type {(session: Session, error: unknown) => never} */
  function abort(session, error) {
    const isRejected = session.invocation?.isRejected;
    session.invocation = undefined;
    fail(error, isRejected);
  }

  /** @type {(session: Session, pending: Reply | Promise<Reply>, call: import("../call.js").Call | undefined) => Promise<Reply>} */
  async function complete(session, pending, call) {
    try {
      const reply = await pending;
      // Work that the method has not awaited finishes while it can still use the object.
      const unawaited = call?.finish();
      if (unawaited !== undefined) await unawaited;
      return succeed(session, reply);
    } catch (error) {
      return abort(session, error);
    }
  }

  return {
    /** @param {import("shardloom:shard/handler@0.1.0").Request} request */
    handle(request) {
      const invocation = new Invocation(request);
      const previous = resident;
      const session = invocation.isResident && resident?.key === request.key ? resident : new Session(definition, request.key);
      if (invocation.isResident) resident = undefined;
      session.invocation = invocation;
      // Restored timeouts would fail `$wake` again in every retry, so its failure ends the instance.
      if (invocation.hasCheckpoint && request.method !== WAKE) Object.assign(owningCall() ?? {}, { hasCheckpoint: true });
      try {
        const isHook = invocation.hook !== undefined && request.method === "";
        const reply = isHook ? runHook(session, invocation) : runMethod(session, invocation);
        const call = strictCall(session, invocation);
        return call === undefined && !(reply instanceof Promise) ? succeed(session, reply) : complete(session, reply, call);
      } catch (error) {
        // A new session may have unsaved writes from its constructor.
        if (invocation.isRejected && session === previous) resident = session;
        return abort(session, error);
      }
    },
  };
}
