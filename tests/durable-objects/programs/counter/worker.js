// The counter of the benchmark.

import { DurableObject } from "cloudflare:workers";

export class Counter extends DurableObject {
  async add(amount) {
    const count = ((await this.ctx.storage.get("count")) ?? 0) + amount;
    await this.ctx.storage.put("count", count);
    return count;
  }
}

export default {
  async fetch(request, env) {
    return Response.json(await env.Counter.getByName(new URL(request.url).pathname.slice(1)).add(1));
  },
};
