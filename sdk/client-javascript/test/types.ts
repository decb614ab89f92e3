// Type tests, which `tsc` runs. A line after `@ts-expect-error` fails the test if it compiles.

import { Client, type Jsonified } from "../client.js";
import type Order from "./classes/order.ts";
import type { Line, default as Room } from "./classes/room.ts";

type Equal<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
/** `exactly<T>()(value)` compiles only if the value has the type `T`, and not a subtype or `any`. */
declare function exactly<Expected>(): <Actual>(value: Actual, ...mismatch: Equal<Actual, Expected> extends true ? [] : [never]) => void;
declare function json<T>(): Jsonified<T>;
type Plain<T> = { [Key in keyof T]: T[Key] };

const client = new Client("http://127.0.0.1:7080");
const room = client.object<Room>("chat", "lobby", { timeout: 1000 });

exactly<Plain<Line>>()(await room.say("hi"));
exactly<Plain<Line>>()(await room.sayAfter.with({ idempotencyKey: "k" })(5, "hi"));
exactly<Plain<Line>[]>()(await room.history());
exactly<void>()(await room.clear());
exactly<{ total: number; note?: string; price: string }>()(await room.receipt());
await room.$connect({ params: { name: "ada" } }).send("hi");
exactly<typeof room>()(await room);

// @ts-expect-error: wrong argument
room.say(1);
// @ts-expect-error: missing argument
room.say();
// @ts-expect-error: wrong argument after `with`
room.say.with({ timeout: 1 })(1);
// @ts-expect-error: wrong method
room.shout("hi");
// @ts-expect-error: private method
room.expire();
// @ts-expect-error: socket hook
void room.onMessage;
// @ts-expect-error: member of the base class
void room.erase;
// @ts-expect-error: wrong argument of a subscription
room.history.subscribe("1");
// An async method can be a query.
room.sayAfter.subscribe(5, "hi");
// @ts-expect-error: an idempotency key belongs to one call
client.object<Room>("chat", "lobby", { idempotencyKey: "k" });

for await (const update of room.history.with({ after: "id" }).subscribe(1)) {
  if (update.kind === "state") exactly<Plain<Line>[]>()(update.data);
  if (update.topic === "said") exactly<Plain<Line>>()(update.data);
  if (update.kind === "hint" && update.topic === "typing") exactly<string>()(update.data);
  // @ts-expect-error: wrong event
  if (update.topic === "shouted") break;
}

const order = client.object<Order>("orders", "o1");
await order.start("tea", 2);
await order.signal("approved", { by: "ada" });
exactly<boolean>()(await order.cancel());
exactly<number | undefined>()((await order.status())?.result?.cents);
for await (const update of order.status.subscribe()) {
  if (update.topic === "status") exactly<number>()(update.data.updatedAt);
}
// @ts-expect-error: wrong input
order.start(2, "tea");
// @ts-expect-error: wrong signal
order.signal("rejected", { by: "ada" });
// @ts-expect-error: wrong value of a signal
order.signal("approved", { by: 1 });
// @ts-expect-error: only the SDK calls `run`
void order.run;

// A class in another language is described by an interface, or not at all.
exactly<number>()(await client.object<{ add(amount: number): number }>("counter", "a").add(1));
exactly<unknown>()(await client.object("counter", "a").add(1));

type Tree = { value: Date | number; children: Tree[] };
exactly<number>()(json<Tree>().children[0].children[0].value);
exactly<[string, null]>()(json<[URL, undefined]>());
exactly<(number | null)[]>()(json<(number | undefined)[]>());
exactly<{ data: unknown }>()(json<{ data: unknown }>());
exactly<{ url?: string }>()(json<{ url?: URL }>());
exactly<string>()(json<Record<string, URL>>().home);
exactly<never>()(json<Map<string, number>>());
