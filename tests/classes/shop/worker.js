// Durable Objects whose events have effects before they end. `/CLASS/NAME/METHOD` calls a method with the arguments in the body.

import { DurableObject } from "cloudflare:workers";

/** Counts the calls for each sale. */
export class Tally extends DurableObject {
  add(sale) {
    const { kv } = this.ctx.storage;
    kv.put(sale, (kv.get(sale) ?? 0) + 1);
  }

  async fetch(request) {
    this.add(await request.text());
    return new Response();
  }

  counts() {
    return Object.fromEntries(this.ctx.storage.kv.list());
  }
}

export class Till extends DurableObject {
  /** Writes nothing, so only the node's record of the request keeps it from running again. */
  async sell(tally, sale, usesFetch) {
    const stub = this.env.Tally.getByName(tally);
    await (usesFetch ? stub.fetch("http://tally/", { method: "POST", body: sale }) : stub.add(sale));
    await scheduler.wait(Math.random() * 40);
  }

  /** A request makes the flag durable even without `sync`. */
  async charge(order, service, syncs) {
    if (await this.ctx.storage.get(order)) return;
    await this.ctx.storage.put(order, true);
    if (syncs) await this.ctx.storage.sync();
    await (await fetch(`${service}/charge?order=${order}`, { method: "POST" })).text();
  }
}

export default {
  async fetch(request, env) {
    const [, className, name, method] = new URL(request.url).pathname.split("/");
    try {
      return Response.json({ isDone: true, result: await env[className].getByName(name)[method](...(await request.json())) });
    } catch ({ message, executed }) {
      return Response.json({ message, executed });
    }
  },
};
