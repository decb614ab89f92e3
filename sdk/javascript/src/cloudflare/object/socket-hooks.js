// Converts the node's socket hooks to the events of a Durable Object.

/// <reference path="../manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";

import { decode } from "#engine";

import { report } from "../../mistake.js";
import * as host from "../../sockets.js";
import { Blob } from "../../web/blob.js";
import { MessageEvent } from "../../web/event-types.js";
import { unsupported } from "../unsupported.js";
import { CloseEvent, READY_STATES, closeReason, stateOf } from "../websocket.js";
import { expectResponse, fetchFrom } from "./calls.js";
import { takeFiniteBody } from "./finite-body.js";

/** @import { Invocation } from "../../class/invocation.js" */
/** @import { WebSocket } from "../websocket.js" */
/** @import { Session } from "./session.js" */

const PROTOCOL = "sec-websocket-protocol";
/** A rejected socket closes with this code plus the response's status. */
const REJECTION_BASE = 4000;
/** The event for a connection that has ended without a close frame. */
const DISCONNECT = { code: 1006, reason: "WebSocket disconnected without sending Close frame.", wasClean: false };

/** @type {(invocation: Invocation) => import("../wire.js").RequestHead & { protocol?: string }} */
const handshakeOf = (invocation) => JSON.parse(invocation.params.handshake ?? "");

/** @param {Invocation} invocation */
export const socketIdOf = (invocation) => invocation.from.slice("socket ".length);

/**
 * Returns the headers that accept a socket. The Worker has authorized it, and a query must not construct the class.
 * As on workerd, the handshake waits until the object has accepted the socket, so that an open socket misses no broadcast.
 *
 * @param {Invocation} invocation
 */
export function acceptHeaders(invocation) {
  const { protocol } = handshakeOf(invocation);
  return [["shardloom-socket", "hooks"], ["shardloom-handshake", "after-connect"], ...(protocol ? [[PROTOCOL, protocol]] : [])];
}

/** @type {(session: Session, invocation: Invocation) => Promise<void>} */
export async function onConnect(session, invocation) {
  const id = socketIdOf(invocation);
  const handshake = handshakeOf(invocation);
  const instance = session.readyInstance(handshake.name) ?? (await session.instance());
  try {
    const response = expectResponse(await fetchFrom(instance, handshake, null));
    if (response.status !== 101) {
      const body = (await takeFiniteBody(response)) ?? new Uint8Array();
      return host.close(id, REJECTION_BASE + response.status, closeReason(body));
    }
    const socket = stateOf(Reflect.get(response, "webSocket")).peer;
    if (!socket || !stateOf(socket).isAccepted) throw unsupported("accepting a WebSocket after its response", "accept the other end of the pair first");
    session.noteWrite();
    session.sockets.bind(id, socket);
    const protocol = response.headers.get(PROTOCOL) ?? handshake.protocol;
    if (protocol !== handshake.protocol) throw unsupported(`selecting the subprotocol ${protocol} in an object`, "offer it first, or set it on the Worker's response");
  } catch (error) {
    report("uncaught exception", error);
    host.close(id, 1011, "the object's fetch handler failed");
  }
}

/** @type {(session: Session, invocation: Invocation) => Promise<void> | void} */
export function onMessage(session, invocation) {
  const socket = session.sockets.find(socketIdOf(invocation));
  // A new instance may have closed the socket in this call.
  if (socket?.readyState !== READY_STATES.OPEN) return;
  const { body } = invocation.request;
  const data = invocation.isBinary ? body.slice().buffer : decode(body);
  const { record, connection } = stateOf(socket);
  if (record.tags === undefined) {
    const isBlob = typeof data !== "string" && socket.binaryType === "blob";
    return dispatch(socket, new MessageEvent("message", { data: isBlob ? new Blob([data]) : data }));
  }
  const { autoResponse } = session.sockets;
  if (!autoResponse || data !== autoResponse.request) return runHandler(session, "webSocketMessage", [socket, data]);
  record.autoResponseAt = Date.now();
  connection?.save();
  connection?.send(autoResponse.response);
}

/** @param {Invocation} invocation */
function closeOf(invocation) {
  const [code, reason = ""] = invocation.header("shardloom-close")?.split(" ") ?? [];
  return code === undefined ? DISCONNECT : { code: Number(code), reason: decodeURIComponent(reason), wasClean: true };
}

/** @type {(session: Session, invocation: Invocation) => Promise<void>} */
export async function onClose(session, invocation) {
  const id = socketIdOf(invocation);
  const socket = session.sockets.find(id);
  if (socket === undefined) return;
  const state = stateOf(socket);
  const close = closeOf(invocation);
  session.sockets.beginClose(socket);
  const isListening = state.record.tags === undefined;
  if (isListening && close.wasClean && manifest.compatibility.repliesToClose) state.hasSentClose = true;
  // workerd reports a lost connection to a listener before it changes the state.
  if (!isListening || close.wasClean) state.readyState = state.hasSentClose ? READY_STATES.CLOSED : READY_STATES.CLOSING;
  if (isListening) dispatch(socket, new CloseEvent("close", close));
  else await runHandler(session, "webSocketClose", [socket, close.code, close.reason, close.wasClean]);
  state.readyState = READY_STATES.CLOSED;
  session.sockets.remove(id);
}

/** @type {(session: Session, name: string, args: unknown[]) => Promise<void>} */
async function runHandler(session, name, args) {
  const instance = session.readyInstance() ?? (await session.instance());
  try {
    await instance[name]?.apply(instance, args);
  } catch (error) {
    report(`uncaught exception in ${name}`, error);
  }
}

/** @type {(socket: WebSocket, event: import("../../web/events.js").Event) => void} */
function dispatch(socket, event) {
  const attribute = Reflect.get(socket, `on${event.type}`);
  if (typeof attribute === "function") socket.addEventListener(event.type, attribute.bind(socket), { once: true });
  socket.dispatchEvent(event);
}
