// A POST leaves behind whatever it can, and a GET reports what a later request on the same instance finds.

import { DurableObject } from "cloudflare:workers";
import { AsyncLocalStorage } from "node:async_hooks";

const user = new AsyncLocalStorage();
let left;

export class Counter extends DurableObject {
  count = 0;

  add() {
    return ++this.count;
  }

  random() {
    return [Math.random(), crypto.randomUUID()];
  }
}

const outcomeOf = (action) => Promise.try(action).catch(() => "refused");

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const counter = env.Counter.getByName(url.searchParams.get("name"));
    if (url.pathname === "/random") return Response.json(await counter.random());
    if (request.method === "POST") {
      const { promise, resolve } = Promise.withResolvers();
      left = { request, clone: request.clone(), stream: request.clone().body, resolve };
      user.run("ada", () => {
        left.continuation = promise.then(() => outcomeOf(() => counter.add()));
        setTimeout(() => outcomeOf(() => counter.add()), 50);
      });
      url.searchParams.set("secret", "ada");
      const response = new Response("left");
      response.headers.append("content-type", "ada");
      return response;
    }
    left.resolve();
    await scheduler.wait(100);
    return Response.json({
      store: user.getStore() ?? null,
      continuation: await left.continuation,
      bodies: await Promise.all([() => left.request.text(), () => left.clone.text(), () => new Response(left.stream).text()].map(outcomeOf)),
      count: await counter.add(),
      search: url.search,
      type: new Response("").headers.get("content-type"),
    });
  },
};
