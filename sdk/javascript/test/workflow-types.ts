// Never run: `npm run types` checks that each marked line fails to compile, and that all others compile.

import { Durable, type StandardSchema } from "../src/index.js";
import { type Step, StepError, Workflow } from "../src/workflow/types.js";
import type { TestObject } from "../testing/object-types.js";

declare const text: StandardSchema<string>;

class Order extends Workflow<{ packed: { boxes: number } }> {
  static input = [text];
  static retention = "30d";

  async run(step: Step<{ approved: boolean; address: { city: string } }>, item: string, count = 1) {
    const boxes: number = await step.do("pack", { retries: 2, timeout: "1m" }, async () => count);
    await step.do("announce", () => this.publish("packed", { boxes }));
    const { city } = await step.waitFor("address");
    // @ts-expect-error A wait with a timeout can return undefined.
    void (await step.waitFor("address", { timeout: "1d" })).city;
    // @ts-expect-error There is no such signal.
    await step.waitFor("aproved");
    // @ts-expect-error There is no such option.
    await step.do("pack", { retry: 2 }, () => 1);
    // @ts-expect-error There is no such event.
    await step.do("announce", () => this.hint("paked", { boxes }));
    await step.sleep("pause", new Date()).catch((error: unknown) => error instanceof StepError && error.step);
    return { item, city };
  }
}

class Untyped extends Workflow {
  relay() {
    this.send("other").start();
    this.send("other").signal("anything", 1);
  }

  run(step: Step) {
    return step.waitFor("anything");
  }
}

export class Tree extends Workflow {
  async run(step: Step<{ sum: number; go: boolean }>, depth: number, parent?: string) {
    await step.do("spawn", () => void this.send(`${this.key}/0`).start(depth - 1, this.key));
    const sum = await step.waitFor("sum");
    await step.do("report", () => parent !== undefined && this.send(parent).signal("sum", sum));
    return { sum };
  }

  ownMethods(): number | undefined {
    this.start(1);
    this.signal("go");
    this.timer("nudge", "1h").signal("sum", 0);
    // @ts-expect-error The input has another type.
    this.send("child").start("deep");
    // @ts-expect-error The input is missing.
    this.send("child").start();
    // @ts-expect-error There is no such signal.
    this.send("parent").signal("total", 1);
    // @ts-expect-error The value has another type.
    this.signal("sum", "1");
    return this.query("child").status()?.result?.sum;
  }
}

// @ts-expect-error A workflow needs `run`.
export class Empty extends Workflow {}

export class Shop extends Durable {
  order() {
    this.send<Order>("orders", "1").start("tea");
    // @ts-expect-error The input has another type.
    this.send<Order>("orders", "1").start(1);
  }
}

export async function use(order: TestObject<Order>, untyped: TestObject<Untyped>): Promise<string | undefined> {
  await order.start("tea", 2);
  await order.signal("approved");
  await order.signal("address", { city: "Oslo" });
  await untyped.start();
  await untyped.signal("anything", [1]);
  await untyped.signal("anything");
  // @ts-expect-error The input is missing.
  await order.start();
  // @ts-expect-error There is no such signal.
  await order.signal("aproved");
  // @ts-expect-error An explicit undefined is not the default.
  await order.signal("approved", undefined);
  // @ts-expect-error This signal needs a value.
  await order.signal("address");
  // @ts-expect-error The value has another type.
  await order.signal("approved", "yes");
  // @ts-expect-error Only the library calls `run`.
  void order.run;
  return (await order.status())?.result?.city;
}

export class Stock extends Durable {
  reserve(count: number) {
    return { left: count };
  }

  private remind(id: string) {
    return id;
  }

  async forward() {
    this.timer("due", "1h").remind("a");
    // @ts-expect-error A message has no result.
    void (await this.send("other").reserve(1)).left;
    // @ts-expect-error Neither has a timer.
    void this.timer("due", "1h").reserve(1).left;
  }
}

export async function steps<T>(step: Step, generic: () => Promise<T>): Promise<[T, number, { a: string[] }]> {
  step.compensate("undo", { retries: 1 }, () => step.patched("a"));
  // @ts-expect-error A date does not come back as one.
  await step.do("date", () => new Date());
  // @ts-expect-error Neither does a nested map.
  await step.do("map", {}, async () => ({ list: [new Map()] }));
  // @ts-expect-error The argument has another type.
  await step.call<Stock>("reserve", "stock", "tea").reserve("1");
  await step.do("any", () => JSON.parse("1"));
  await step.do("never", () => Promise.reject(new Error("down")));
  return [await step.do("generic", generic), (await step.call<Stock>("reserve", "stock", "tea").reserve(1)).left, await step.do("plain", () => ({ a: ["b"] }))];
}
