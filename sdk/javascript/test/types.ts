// Never run: `npm run types` checks that the types take what the helper takes, and refuse what it refuses.

import { type Json, json, log, methods, reply, serve, state } from "../src/index.js";
import { bucket, Response, serve as http } from "../src/http.js";
import * as expiry from "../src/expiry.js";
import * as feed from "../src/feed.js";
import * as messages from "../src/messages.js";
import * as questions from "../src/questions.js";
import * as timers from "../src/timers.js";
import { get } from "shardloom:shard/store@0.1.0";
import { world } from "../testing/world.js";

export const table = methods({ one: () => "text", two: (request) => json({ key: request.key }), three: () => {} });
export const handler = serve((request) => reply(request.body, [["x-key", request.key]]));
export const bytes: Uint8Array | null = get(new Uint8Array());
export const rows: string[] = [...state.scan({ start: "a", end: "b", limit: 3 })].map((row) => row.keyText());
export const called: string | undefined = world.call(handler, "key").text;
log.warn("text", "context");

const waiting = methods({ one: async ({ frame }) => frame, two: (request) => request.param("name") });
export const awaited = async () => (await world.call(waiting, "key")).text;
// @ts-expect-error The reply of an async handler must be awaited.
world.call(waiting, "key").text;
// @ts-expect-error An async handler returns the same kinds of reply.
serve(async () => 1);
// @ts-expect-error A prefix excludes a start.
state.scan({ prefix: "a", start: "b" });
// @ts-expect-error A function has no form in JSON.
export const wrong: Json = () => 1;
// @ts-expect-error JSON of a body is unknown until it is checked.
serve((request) => json({ item: request.json().item }));

export const web = http(async (request) => Response.json({ path: request.path, id: request.cookie("id") ?? null }));
export const plain = http(() => new Response(null, { status: 204, headers: [["x-a", "1"]] }));
declare const chunks: AsyncIterable<Uint8Array>;
export const streamed = http(() => new Response(chunks, { headers: new Map([["x-a", "1"]]) }));
export const whole: Uint8Array = new Response("text").body;
export const counted: number = bucket("visits").increment("key");
export const answered: Promise<number> = world.request(web, "GET", "/").then((response) => response.status);

timers.set("name", { at: new Date() }, "method", new Uint8Array());
timers.repeat("name", { every: "1 day", first: "03:00", zone: "UTC" }, "method");
export const dates: (number | undefined)[] = timers.all().map((timer) => timer.dueAt);
export const fired: Promise<number> = world.advance(1).then((ended) => ended.length);

state.set("key", "value", expiry.after(1));
bucket("visits").setJson("key", [1], expiry.after(1));

messages.send("key", "method", new Uint8Array());
messages.sendTo("workload", "key", "method");
export const senders = serve(({ sender }) => sender?.key);
export const posted: string[] = world.messages().map((message) => message.workload);
export const delivered: Promise<number> = world.deliver().then((ended) => ended.length);

export const asking = serve(({ asker, socket }) => questions.ask(asker?.key ?? socket ?? "", "method"));
export const why = (error: unknown) => (error instanceof questions.AskError && error.code === "declined" ? error.words : undefined);
world.answersOf("workload", "key", "method", { error: "declined" });
export const answer: string | undefined = world.ask(asking, "key").text;
export const topics: string[] = world.told().map((told) => told.topic);

feed.publish("topic", new Uint8Array());
// @ts-expect-error The data of an event is text or bytes.
feed.publish("topic", {});
// @ts-expect-error A question has a method.
questions.askOf("workload", "key");
// @ts-expect-error A time alone does not say what it is.
state.set("key", "value", 1000);
// @ts-expect-error Only `after` makes an expiry.
bucket("visits").set("key", "value", { after: 1000 });
// @ts-expect-error A message has a method.
messages.send("key");
// @ts-expect-error A timer has one date.
timers.set("name", { after: 1, every: 100 }, "method");
// @ts-expect-error Only a time can be a Date.
timers.set("name", { after: new Date() }, "method");
// @ts-expect-error Dates have a zone.
timers.repeat("name", { every: "1 day", first: "03:00" }, "method");
// @ts-expect-error A key of a bucket is text.
bucket("visits").get(new Uint8Array());
// @ts-expect-error A response is no plain object.
http(() => ({ status: 200 }));

interface Share {
  who: string;
  cents: number;
  note?: string;
}
interface Expense {
  shares: readonly Share[];
  paid: Record<string, Share>;
  parts: Expense[];
  pair: [number, Share | null];
}
declare const expense: Expense;
declare const dated: { share: Share; at: Date };
state.setJson("key", expense);
bucket("visits").setJson("key", [expense]);
json({ expense, count: 1 });
Response.json(expense);
export const keep = <T extends Json>(value: T) => state.setJson("key", value);
export const read: Share | undefined = state.getJson<Share>("key");
world.answers("https://api.example.com", { json: expense });
export const addresses: string[] = world.fetched().map((request) => request.url);

// @ts-expect-error A Date would come back as text.
state.setJson("key", dated);
// @ts-expect-error A Map would come back empty.
state.setJson("key", new Map([["a", 1]]));
// @ts-expect-error JSON has no bigint.
json({ expense, count: 1n });
// @ts-expect-error Nothing has no form in JSON.
json(undefined);
// @ts-expect-error What is read is unknown until its type is said.
state.getJson("key").cents;
