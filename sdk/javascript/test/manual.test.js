// The TypeScript samples of the manual. Their types check as in a new project, and their classes and tests run.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { after, beforeEach, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";

import { world } from "../testing/world.js";

const SDK = fileURLToPath(new URL("..", import.meta.url));
const GUIDES = ["handlers", "state", "sql", "timers", "messages", "queries", "feeds", "websockets", "requests", "auth", "erasing", "http", "testing", "workflows", "background", "gateways"];
const PAGES = ["README", "docs/start/tutorial", "docs/concepts/objects", ...GUIDES.map((name) => `docs/guides/${name}`)];
const project = mkdtempSync(join(tmpdir(), "shardloom-"));

/** @type {Map<string, string>} The source of each sample, by page and position, as in `timers-0`. */
const samples = new Map();
/** @type {Map<string, string>} The latest sample that defines each class. */
const classes = new Map();
for (const page of PAGES) {
  const blocks = [...readFileSync(join(SDK, `../../${page}.md`), "utf8").matchAll(/```ts\n([^]*?)```/g)];
  assert.ok(blocks.length > 0, `${page} has no TypeScript`);
  for (const [index, [, source]] of blocks.entries()) {
    const name = `${basename(page)}-${index}`;
    samples.set(name, source);
    // A relative import refers to the closest earlier sample with that class.
    writeFileSync(join(project, `${name}.ts`), source.replace(/(\w+) from "\.\/\w+\.ts"/g, (_, Class) => `${Class} from "./${classes.get(Class)}.ts"`));
    for (const [, Class] of source.matchAll(/export default class (\w+)/g)) classes.set(Class, name);
  }
}

/** @param {string} name */
const load = (name) => import(pathToFileURL(join(project, `${name}.ts`)).href);
/** @type {(name: string, key: string, options?: import("../testing/world.js").ClientOptions) => Promise<object>} */
const object = async (name, key, options) => world.object((await load(name)).default, key, options);

beforeEach(() => world.reset());
after(() => rmSync(project, { recursive: true, force: true }));

test("the types of all samples check", () => {
  cpSync(join(SDK, "../templates/typescript/tsconfig.json"), join(project, "tsconfig.json"));
  mkdirSync(join(project, "node_modules/@shardloom"), { recursive: true });
  symlinkSync(SDK, join(project, "node_modules/@shardloom/guest"));
  symlinkSync(join(SDK, "../client-javascript"), join(project, "node_modules/@shardloom/client"));
  symlinkSync(join(SDK, "node_modules/@types"), join(project, "node_modules/@types"));
  const { status, stdout } = spawnSync(join(SDK, "node_modules/.bin/tsc"), ["--project", project], { encoding: "utf8" });
  assert.equal(status, 0, stdout);
});

test("the sample tests pass", () => {
  const names = [...samples].filter(([, source]) => source.includes('"node:test"')).map(([name]) => name);
  assert.ok(names.length > 0);
  writeFileSync(join(project, "all.js"), names.map((name) => `import "./${name}.ts";`).join("\n"));
  writeFileSync(join(project, "package.json"), '{ "type": "module" }');
  const { status, stdout, stderr } = spawnSync(process.execPath, ["--import", join(SDK, "testing/register.js"), "all.js"], { cwd: project, encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});

test("the README and the tutorial show the class of a new project", () => {
  const template = readFileSync(join(SDK, "../templates/typescript/handler.ts"), "utf8").replace(/^\/\/.*\n\n/, "");
  assert.deepEqual([samples.get("README-0"), samples.get("tutorial-0")], [template, template]);
});

test("the tutorial's counter pushes each count to its sockets", async () => {
  const apples = await object("tutorial-3", "apples");
  await apples.add(10);
  const socket = await apples.$connect();
  await apples.add(4);
  assert.deepEqual(socket.received(), ["10", "14"]);
});

test("a theatre books all seats or none", async () => {
  const theatre = await object("sql-1", "globe");
  assert.deepEqual([await theatre.book("ada", ["A2"]), await theatre.book("bob", ["A1", "A2"])], ["booked", "waiting"]);
  assert.deepEqual([theatre.$sql("SELECT seat FROM bookings"), theatre.$state()], [[{ seat: "A2" }], { "waiting/bob": ["A1", "A2"] }]);
});

test("a standing order pays every 30 days", async () => {
  const [ada, bob] = [await object("objects-0", "ada"), await object("objects-0", "bob")];
  await ada.order("bob", 20);
  await world.advance("60d");
  await world.deliver();
  assert.deepEqual([await ada.balance(), await bob.balance()], [-40, 40]);
});

test("the cart lists its items in order", async () => {
  const cart = await object("state-0", "bob");
  for (const item of ["tea", "cup", "tea"]) await cart.add(item);
  assert.deepEqual(await cart.items(), [{ name: "cup", count: 1 }, { name: "tea", count: 2 }]);
});

test("a login expires", async () => {
  const session = await object("state-2", "s1");
  await session.login("ada");
  assert.equal(await session.user(), "ada");
  await world.advance("30m");
  assert.equal(await session.user(), "nobody");
});

test("the nightly timer is due at 03:00 in Berlin", async () => {
  await (await object("timers-1", "ada")).open();
  assert.equal(new Date(world.timers("ada")[0].dueAt).toISOString(), "2030-01-01T02:00:00.000Z");
});

test("a payment arrives, and a client cannot credit itself", async () => {
  const [ada, bob] = [await object("messages-0", "ada"), await object("messages-0", "bob")];
  await ada.pay("bob", 5);
  await world.deliver();
  await assert.rejects(bob.add(100), /no public method/);
  assert.deepEqual([await ada.balance(), await bob.balance()], [-5, 5]);
});

test("the shop sends a message to another workload", async () => {
  await (await object("messages-1", "tea-shop")).checkout("ada", 3);
  assert.deepEqual(world.messages().map(({ workload, key, method, body }) => `${workload} ${key} ${method} ${Buffer.from(body)}`), ['accounts ada pay ["tea-shop",3]']);
});

test("a product has a price once it is set", async () => {
  const tea = await object("queries-0", "tea");
  await assert.rejects(tea.price(), /tea has no price/);
  await tea.setPrice(3);
  assert.equal(await tea.price(), 3);
});

test("an order queries the catalog", async () => {
  world.answersOf("catalog", "tea", "price", "3");
  assert.equal(await (await object("queries-1", "o1")).add("tea"), 3);
});

test("the board publishes each move", async () => {
  const board = await object("feeds-0", "b7");
  await board.move("e4");
  assert.deepEqual([board.$events(), await board.moves()], [[{ name: "moved", data: "e4" }], ["e4"]]);
});

test("the assistant forwards each token, and stores the answer", async () => {
  world.answers("https://model.example.com/complete", { body: ["Good ", "morning"], delay: 100 });
  const assistant = await object("requests-0", "ada");
  await assistant.ask("Hello");
  assert.deepEqual([assistant.$events().map(({ data }) => data), await assistant.answer()], [["Good ", "morning"], "Good morning"]);
});

test("a trip releases its hotel if the flight is sold out", async () => {
  for (const path of ["book", "release"]) world.answers(`https://hotel.example.com/${path}`);
  world.answers("https://air.example.com/book", { status: 409 });
  const trip = await object("workflows-2", "t1");
  await trip.start();
  await world.advance(0);
  assert.deepEqual((await trip.status()).steps.map(({ status }) => status), ["completed", "completed", "failed"]);
});

test("an aborted order is cancelled and marked in one call", async () => {
  const order = await object("workflows-3", "o1");
  await order.start("tea");
  await order.abort();
  assert.deepEqual([(await order.status()).status, order.$state()["needs refund"]], ["cancelled", true]);
});

test("the writer streams its answer, and then sends all of it", async () => {
  world.answers("https://model.example.com/complete", { body: ["Good ", "morning"], delay: 100 });
  const socket = await (await object("background-0", "ada")).$connect();
  await socket.send(JSON.stringify({ ask: "Hello" }));
  await world.advance(0);
  const texts = socket.received().map((json) => JSON.parse(json)).map(({ part, answer }) => answer ?? part.text);
  assert.deepEqual(texts, ["", "Good ", "morning", "Good morning"]);
});

test("a note is saved after the last keystroke", async () => {
  const note = await object("background-1", "ada");
  for (const key of "hi") await note.type(key);
  assert.deepEqual(note.$state(), {});
  await world.advance("3s");
  assert.deepEqual(note.$state(), { text: "hi" });
});

test("only its owner can change a profile", async () => {
  const [asAda, asBob] = [await object("auth-0", "ada", { caller: "jwt:ada" }), await object("auth-0", "ada", { caller: "jwt:bob" })];
  await asAda.rename("Ada");
  await assert.rejects(asBob.rename("Bob"), /not authorized/);
  assert.equal(await asBob.name(), "Ada");
});

test("an unused draft erases itself", async () => {
  const draft = await object("erasing-0", "d1");
  await draft.save("text");
  assert.deepEqual(draft.$state(), { text: "text" });
  await world.advance("30d");
  assert.deepEqual(draft.$state(), {});
});

test("the counter without a class counts", async () => {
  const { handler } = await load("handlers-0");
  assert.deepEqual([world.call(handler, "ada").text, world.call(handler, "ada").text], ["1", "2"]);
});

test("the board without a class publishes each move", async () => {
  const { handler } = await load("feeds-2");
  world.call(handler, "b7", "move", "e4");
  assert.deepEqual(world.told(), [{ key: "b7", kind: "event", topic: "moved", data: "e4" }]);
  const { text, headers } = world.ask(handler, "b7", "view");
  assert.deepEqual([text, headers], ["e4", [["shardloom-feed", "moved"]]]);
});

test("the room without a class publishes lines and departures", async () => {
  const [{ handler }, from] = [await load("websockets-1"), [["shardloom-from", "socket 1f"]]];
  assert.deepEqual(world.call(handler, "lobby", "room", "hello", from).headers, [["shardloom-when-closed", "left"]]);
  world.call(handler, "lobby", "left", "", from);
  assert.deepEqual(world.told().map(({ topic, data }) => `${topic} ${data}`), ["said hello", "left socket 1f"]);
  assert.equal(world.ask(handler, "lobby", "room").text, "hello");
});

test("the HTTP component stores a value", async () => {
  const { handler } = await load("http-0");
  await world.request(handler, "PUT", "/tea", { body: "two cups" });
  assert.equal((await world.request(handler, "GET", "/tea")).text, "two cups");
});
