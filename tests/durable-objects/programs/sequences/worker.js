// Interprets the storage operations that `generators/storage.js` generates.

import { DurableObject } from "cloudflare:workers";

import { VALUES, describe, describeError } from "../values.js";

const READERS = {
  toArray: (cursor) => cursor.toArray(),
  one: (cursor) => cursor.one(),
  raw: (cursor) => [cursor.columnNames, cursor.raw().toArray()],
  mixed: (cursor) => [cursor.next().value, cursor.raw().next().value, [...cursor]],
};

export class Store extends DurableObject {
  #results = [];

  async run(operations) {
    this.#results = [];
    await this.#runAll(operations, this.ctx.storage);
  }

  get results() {
    return this.#results;
  }

  alarm() {}

  async #runAll(operations, target) {
    for (const [name, ...args] of operations) {
      if (name === "throw") throw new RangeError("thrown");
      try {
        this.#results.push([name, describe(await this.#apply(name, args, target))]);
      } catch (error) {
        this.#results.push([name, describeError(error)]);
      }
    }
  }

  #runSynchronously(operations) {
    for (const [name, ...args] of operations) {
      if (name === "throw") throw new RangeError("thrown");
      this.#results.push([name, describe(this.#apply(name, args, this.ctx.storage))]);
    }
    return operations.length;
  }

  #apply(name, args, target) {
    const { storage } = this.ctx;
    const [first, second] = args;
    switch (name) {
      case "put":
        return target.put(first, VALUES[second]());
      case "putMany":
        return target.put(Object.fromEntries(first.map(([key, value]) => [key, VALUES[value]()])));
      case "kv.get":
        return storage.kv.get(first);
      case "kv.put":
        return storage.kv.put(first, VALUES[second]());
      case "kv.delete":
        return storage.kv.delete(first);
      case "kv.list":
        return [...storage.kv.list(first)];
      case "sql":
        return READERS[first](storage.sql.exec(second, ...args.slice(2).map((value) => (Array.isArray(value) ? Uint8Array.from(value) : value))));
      case "transaction":
        return storage.transaction((transaction) => this.#runAll(first, transaction).then(() => first.length));
      case "transactionSync":
        return storage.transactionSync(() => this.#runSynchronously(first));
      default:
        return target[name](...args);
    }
  }
}

export default {
  async fetch(request, env) {
    const store = env.Store.getByName(decodeURIComponent(new URL(request.url).pathname.slice(1)));
    const transcript = [];
    for (const operations of await request.json()) {
      const error = await store.run(operations).catch(describeError);
      transcript.push({ error, results: await store.results });
    }
    return Response.json(transcript);
  },
};
