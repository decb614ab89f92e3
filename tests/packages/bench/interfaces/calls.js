// Jobs through HTTP, WebSockets and feeds. The same client code drives the node and the baseline.

import { once } from "node:events";

import { WebSocket } from "ws";

import { call, open, query, repeat, repeatConcurrently, urlOf, WORKLOAD } from "./http.js";

const documentOf = (items) => Array.from({ length: items }, (_, id) => ({ id, name: `item number ${id}`, tags: ["new", "sale"] }));

/** Counts arrivals, so that a job can wait until all of its receivers have one. */
function arrivals(receivers) {
  let round = { remaining: receivers, ...Promise.withResolvers() };
  return {
    note: () => --round.remaining === 0 && round.resolve(),
    async after(action) {
      round = { remaining: receivers, ...Promise.withResolvers() };
      await Promise.all([round.promise, action()]);
    },
  };
}

/** Each function prepares a job, and returns it. */
const JOBS = {
  async "HTTP: write a document, 200 times (100 items)"(origin, key, scale) {
    const document = documentOf(100 * scale);
    return () => repeat(200, () => call(origin, key, "put", document));
  },
  async "HTTP: read a document, 200 times (100 items)"(origin, key, scale) {
    await call(origin, key, "put", documentOf(100 * scale));
    return () => repeat(200, () => query(origin, key, "get"));
  },
  async "HTTP: write to new objects (1,000)"(origin, key, scale) {
    return () => repeatConcurrently(1000 * scale, (index) => call(origin, `${key}-${index}`, "put", index));
  },
  async "HTTP: set values, 20 times (900)"(origin, key, scale) {
    return () => repeat(20, () => call(origin, key, "fill", 900 * scale));
  },
  async "HTTP: list values, 20 times (900)"(origin, key, scale) {
    await call(origin, key, "fill", 900 * scale);
    return () => repeat(20, () => query(origin, key, "rows"));
  },
  async "HTTP: insert SQL rows, 20 times (1,000)"(origin, key, scale) {
    return () => repeat(20, () => call(origin, key, "insert", 1000 * scale));
  },
  async "HTTP: insert SQL rows in a transaction, 20 times (1,000)"(origin, key, scale) {
    return () => repeat(20, () => call(origin, key, "insertTogether", 1000 * scale));
  },
  async "HTTP: select SQL rows, 20 times (1,000)"(origin, key, scale) {
    await call(origin, key, "insert", 1000 * scale);
    return () => repeat(20, () => query(origin, key, "select"));
  },
  async "WebSockets: 200 broadcasts (50 sockets)"(origin, key, scale, cleanup) {
    const [sockets, received] = [[], arrivals(50 * scale)];
    await repeatConcurrently(50 * scale, (index) => {
      const socket = (sockets[index] = new WebSocket(`${origin}/v1/call/${WORKLOAD}/${key}`));
      cleanup.defer(() => socket.terminate());
      return once(socket.on("message", received.note), "open");
    });
    return () => repeat(200, () => received.after(() => sockets[0].send("hello")));
  },
  async "Feeds: 50 events (200 subscribers)"(origin, key, scale, cleanup) {
    const received = arrivals(200 * scale);
    await repeatConcurrently(200 * scale, async () => {
      const response = await open(urlOf(origin, key, "get"), { headers: { accept: "text/event-stream" } });
      cleanup.defer(() => response.destroy());
      await once(response, "data");
      response.on("data", (chunk) => chunk.includes("true") && received.note());
    });
    return () => repeat(50, (index) => received.after(() => call(origin, key, "put", index)));
  },
};

/** @type {import("./main.js").Case[]} */
export const cases = Object.entries(JOBS).map(([name, prepare]) => ({
  name,
  baseline: "Node.js and SQLite",
  async prepare({ origin, plainOrigin, key, scale, cleanup }) {
    return { ours: await prepare(origin, key, scale, cleanup), theirs: await prepare(plainOrigin, key, scale, cleanup) };
  },
}));
