// The room of `generators/sockets.js`. It keeps its state in storage, so that it can hibernate.

import { DurableObject } from "cloudflare:workers";

import { PAYLOADS } from "./payloads.js";
import { build, describe } from "./values.js";

/* global WebSocketPair, WebSocketRequestResponsePair */

function attempt(run) {
  try {
    return run() ?? null;
  } catch (error) {
    return `threw ${error.name}`;
  }
}

function describeMessage(data) {
  if (data instanceof Blob) return `Blob ${data.size} ${data.type}`;
  return data.length > 100 ? `${data.length} long` : describe(data);
}

export class Room extends DurableObject {
  /** The sockets without hibernation, by peer. The first tag of the others names their peer. */
  #listening = new Map();
  #kv = this.ctx.storage.kv;

  constructor(ctx, env) {
    super(ctx, env);
    this.#kv.put("instances", this.instances() + 1);
  }

  instances() {
    return this.#kv.get("instances") ?? 0;
  }

  prepare(connection) {
    this.#kv.put("next", connection);
  }

  events(start) {
    return [...this.#kv.list({ start: `event ${1000 + start}`, end: "event:" })].map(([, event]) => event);
  }

  mark() {
    for (const socket of [...this.ctx.getWebSockets(), ...this.#listening.values()]) attempt(() => socket.send("marker"));
  }

  run({ step, peer, operations }) {
    this.#log({ step, results: this.#runAll(operations, this.#socketOf(peer)) });
  }

  fetch() {
    const { step, peer, style, tags, onOpen, onClose } = this.#kv.get("next");
    this.#kv.put(`on close ${peer}`, onClose);
    const [client, socket] = Object.values(new WebSocketPair());
    const results = [socket.readyState];
    if (style === "hibernate") {
      const failure = attempt(() => this.ctx.acceptWebSocket(socket, [`#${peer}`, ...tags]));
      if (failure) this.ctx.acceptWebSocket(socket, [`#${peer}`]);
      results.push(failure);
    } else {
      this.#listen(socket, peer, style);
    }
    this.#log({ step, results: [...results, ...this.#runAll(onOpen, socket)] });
    return new Response(null, { status: 101, webSocket: client });
  }

  #listen(socket, peer, style) {
    socket.accept();
    this.#listening.set(peer, socket);
    const listeners = {
      message: ({ data }) => this.webSocketMessage(socket, data),
      close: ({ code, reason, wasClean }) => this.webSocketClose(socket, code, reason, wasClean),
    };
    for (const [type, listener] of Object.entries(listeners)) {
      if (style === "attribute") socket[`on${type}`] = listener;
      else socket.addEventListener(type, listener);
    }
  }

  webSocketMessage(socket, data) {
    const peer = this.#peerOf(socket);
    if (typeof data === "string" && data.startsWith("{")) return this.run({ peer, ...JSON.parse(data) });
    this.#log({ from: peer, message: describeMessage(data) });
    if (!(data instanceof Blob)) socket.send(data);
  }

  webSocketClose(socket, code, reason, wasClean) {
    const peer = this.#peerOf(socket);
    const { readyState } = socket;
    const results = this.#runAll(this.#kv.get(`on close ${peer}`), socket, [code, reason]);
    this.#listening.delete(peer);
    this.#log({ closed: peer, code, reason, wasClean, readyState, results });
  }

  #log(event) {
    const count = this.#kv.get("count") ?? 0;
    this.#kv.put(`event ${1000 + count}`, event);
    this.#kv.put("count", count + 1);
  }

  #socketOf(peer) {
    return this.#listening.get(peer) ?? this.ctx.getWebSockets(`#${peer}`)[0];
  }

  #peerOf(socket) {
    const [peer] = [...this.#listening].find(([, other]) => other === socket) ?? [];
    return peer ?? Number(this.ctx.getTags(socket)[0].slice(1));
  }

  #runAll(operations, self, close) {
    return operations.map(([name, ...args]) => [name, attempt(() => this.#apply(name, args, self, close))]);
  }

  #apply(name, [first, second], self, close) {
    const { ctx } = this;
    const tagged = () => ctx.getWebSockets(first ?? undefined);
    switch (name) {
      case "broadcast":
        return tagged().map((socket) => attempt(() => socket.send(PAYLOADS[second]())));
      case "list":
        return tagged().map((socket) => [this.#peerOf(socket), socket.readyState, socket === self]);
      case "autoRespond":
        return [attempt(() => ctx.setWebSocketAutoResponse(first ? new WebSocketRequestResponsePair(...first) : undefined)), ctx.getWebSocketAutoResponse()?.response];
      case "store":
        return this.#kv.put("stored", 1);
      case "closeUnconnected": {
        const socket = new WebSocketPair()[1];
        const early = attempt(() => socket.close());
        socket.accept();
        return [early, attempt(() => socket.close(...first)), socket.readyState];
      }
      case "reply":
        // On workerd, closing a lost connection changes its state only if no write has failed yet.
        return [attempt(() => self.close(...close)), close[0] !== 1006 && attempt(() => self.close())];
    }
    const socket = first === "self" ? self : this.#socketOf(first);
    return socket === undefined ? "absent" : this.#applyToSocket(name, socket, second);
  }

  #applyToSocket(name, socket, argument) {
    const { ctx } = this;
    switch (name) {
      case "send":
        return socket.send(PAYLOADS[argument]());
      case "close":
        return [socket.close(...argument), socket.readyState];
      case "inspect": {
        const { readyState, url, protocol, extensions } = socket;
        return [readyState, url, protocol, extensions, attempt(() => ctx.getTags(socket)), ctx.getWebSocketAutoResponseTimestamp(socket) instanceof Date];
      }
      case "attach":
        return socket.serializeAttachment(build(argument));
      case "attachment":
        return describe([socket.deserializeAttachment(), socket.deserializeAttachment()]);
      case "binaryType":
        socket.binaryType = argument;
        return socket.binaryType === argument;
      case "acceptAgain":
        return argument === "accept" ? socket.accept() : ctx.acceptWebSocket(socket);
    }
  }
}
