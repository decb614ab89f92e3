// Scripted HTTP and WebSocket servers on loopback ports.

import { once } from "node:events";
import { createServer } from "node:http";
import { afterEach, test as nodeTest } from "node:test";

import { WebSocketServer } from "ws";

/** The deadline for all of a test's conditions. */
const TEST_MS_MAX = 60_000;
export const test = (name, run) => nodeTest(name, { timeout: TEST_MS_MAX }, run);

/** Functions to run after the current test. */
export const cleanups = [];
afterEach(() => Promise.allSettled(cleanups.splice(0).map((cleanup) => cleanup())));

export const respond = (status, type, body) => ({ status, type, body });
export const events = (body) => respond(200, "text/event-stream", body);
export const problem = (status, code, executed = "no", retryable = false) =>
  respond(status, "application/problem+json", JSON.stringify({ code, executed, retryable, detail: "why" }));

/**
 * Serves each request with the next step of the script, and repeats the last step. A step is an HTTP response,
 * or a function that receives the accepted WebSocket. A client's request to diagnose a rejected handshake gets
 * the handshake's response, and is not recorded. The same applies to the handshake that Node.js repeats after a 401.
 */
export async function serve(...script) {
  const requests = [];
  const connections = new Set();
  const sockets = new WebSocketServer({ noServer: true });
  let handshakeStep;
  let isRepeatDue = false;
  sockets.on("headers", (lines) => lines.push(...Object.entries(handshakeStep.headers ?? {}).map((field) => field.join(": "))));
  const nextStep = ({ url, headers }) => {
    const token = /(?:Bearer |shardloom\.bearer\.)(\S+)/.exec(headers.authorization ?? headers["sec-websocket-protocol"]);
    requests.push({ url, headers, token: token?.[1] });
    return script.length > 1 ? script.shift() : script[0];
  };
  const http = createServer((request, response) => {
    const { status = 200, type = "text/plain", body, headers } = handshakeStep ?? nextStep(request);
    response.writeHead(status, { "content-type": type, ...headers }).end(body);
  });
  http.on("connection", (connection) => connections.add(connection.on("error", () => {})));
  http.on("upgrade", (request, connection, head) => {
    const step = isRepeatDue ? handshakeStep : (handshakeStep = nextStep(request));
    isRepeatDue = !isRepeatDue && step.status === 401 && request.headers["sec-fetch-mode"] === "websocket";
    if (typeof step === "function") return sockets.handleUpgrade(request, connection, head, step);
    const headers = `content-type: ${step.type}\r\ncontent-length: ${step.body.length}`;
    connection.end(`HTTP/1.1 ${step.status} Status\r\n${headers}\r\n\r\n${step.body}`);
  });
  await once(http.listen(0, "127.0.0.1"), "listening");
  cleanups.push(() => {
    connections.forEach((connection) => connection.destroy());
    return once(http.close(), "close");
  });
  const tokens = () => requests.map(({ token }) => token);
  return { url: `http://127.0.0.1:${http.address().port}`, requests, tokens };
}

/** Serves every request with the handler. */
export async function listen(handler) {
  const http = createServer(handler);
  await once(http.listen(0, "127.0.0.1"), "listening");
  cleanups.push(() => http.close().closeAllConnections());
  return { url: `http://127.0.0.1:${http.address().port}` };
}

/** Returns the URL of a port that was just released. */
export async function closedPort() {
  const http = createServer();
  await once(http.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${http.address().port}`;
  await once(http.close(), "close");
  return { url };
}

/** Returns a token function that yields t1, t2 and so on. */
export function countingToken() {
  let count = 0;
  return async () => `t${++count}`;
}

export async function take(iterator, count) {
  const values = [];
  while (values.length < count) values.push((await iterator.next()).value);
  return values;
}
