// Top-level caches, and timeouts that outlive their call and try to reach a later one.

import { TTLCache } from "@isaacs/ttlcache";
import { call, Durable } from "@shardloom/guest";
import { LRUCache } from "lru-cache";

const caches = [new LRUCache<string, number>({ max: 5, ttl: 200 }), new TTLCache<string, number>({ ttl: 200 })];
const sleep = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));
const outcomes: Record<string, string> = {};
let ticks = 0;

async function attempt(name: string, action: () => unknown) {
  try {
    await action();
    outcomes[name] = "allowed";
  } catch (error) {
    outcomes[name] = (error as Error).message;
  }
}

const request = () => fetch("data:,");

setInterval(() => ticks++, 10).unref();
void sleep(1).then(() => attempt("top-level", request));

export default class Caches extends Durable<{ leaked: number }> {
  static settings = { resident: true };

  @call fill(key: string) {
    for (const cache of caches) cache.set(key, 1);
    return this.has(key);
  }

  @call has(key: string) {
    return caches.map((cache) => cache.get(key) !== undefined);
  }

  @call async hasAfter(key: string, milliseconds: number) {
    await sleep(milliseconds);
    return this.has(key);
  }

  @call async leave() {
    // A timeout that was pending during a wait is cancelled, and does not fail the call.
    setTimeout(() => attempt("referenced", () => {}), 60_000);
    await sleep(1);
    const actions = {
      read: () => this.state.get("leaked"),
      write: () => this.state.set("leaked", 1),
      publish: () => this.publish("leaked", 1),
      hint: () => this.hint("leaked", 1),
      send: () => this.send<Caches>("caches", "other").fill("leaked"),
      request,
      thenable: async () => {
        for (let step = 0; step < 100; step++) await null;
        await { then: (resolve: (value: unknown) => void) => resolve(request()) };
      },
    };
    for (const [name, action] of Object.entries(actions)) setTimeout(() => attempt(name, action), 20).unref();
    setTimeout(() => {}, 3_600_000).unref();
    return null;
  }

  @call async report(milliseconds: number) {
    await sleep(milliseconds);
    return { outcomes, ticks, leaked: this.state.get("leaked") ?? null };
  }
}
