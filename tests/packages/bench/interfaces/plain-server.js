// The baseline: the jobs of `handlers/interfaces.ts` in Node.js, on one SQLite file that syncs each write.

import { createServer } from "node:http";
import { DatabaseSync } from "node:sqlite";
import { json } from "node:stream/consumers";

import { WebSocketServer } from "ws";

const database = new DatabaseSync(process.argv[2]);
database.exec(`
  PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
  CREATE TABLE state(object, key, value, PRIMARY KEY (object, key));
  CREATE TABLE items(object, name, price); CREATE INDEX items_by_object ON items(object)`);
const write = database.prepare("REPLACE INTO state VALUES (?, ?, ?)");
const read = database.prepare("SELECT key, value FROM state WHERE object = ? AND key GLOB ?");
const insert = database.prepare("INSERT INTO items VALUES (?, ?, ?)");
const select = database.prepare("SELECT rowid AS id, name, price FROM items WHERE object = ?");
const subscribers = new Map();

function inTransaction(count, action) {
  database.exec("BEGIN");
  for (let index = 0; index < count; index++) action(index);
  database.exec("COMMIT");
}

const methods = {
  put(key, value) {
    write.run(key, "value", JSON.stringify(value));
    for (const response of subscribers.get(key) ?? []) response.write("event: put\ndata: true\n\n");
  },
  get: (key) => JSON.parse(read.get(key, "value")?.value ?? "null"),
  fill: (key, rows) => inTransaction(rows, (index) => write.run(key, `row/${index}`, JSON.stringify({ name: `item ${index}`, price: index / 4 }))),
  rows: (key) => read.all(key, "row/*").map((row) => [row.key, JSON.parse(row.value)]),
  insert: (key, rows) => inTransaction(rows, (index) => insert.run(key, `item ${index}`, index / 4)),
  insertTogether: (key, rows) => methods.insert(key, rows),
  select: (key) => select.all(key),
};

const server = createServer(async (request, response) => {
  const url = new URL(request.url, "http://localhost");
  const key = url.pathname.split("/").at(-1);
  if (request.headers.accept === "text/event-stream") {
    if (!subscribers.has(key)) subscribers.set(key, []);
    subscribers.get(key).push(response);
    response.writeHead(200, { "content-type": "text/event-stream" }).write("data: null\n\n");
    return;
  }
  const values = request.method === "POST" ? await json(request) : [];
  response.end(JSON.stringify(methods[url.searchParams.get("method")](key, ...values)));
});

const sockets = new WebSocketServer({ server });
sockets.on("connection", (socket) => {
  socket.on("message", (data) => sockets.clients.forEach((other) => other.send(data, { binary: false })));
});
server.listen(0, "127.0.0.1", () => process.send(`http://127.0.0.1:${server.address().port}`));
