// A class whose `authorize` queries another object, for `authorize-queries.test.js` and `cluster.test.js`.

import { type AuthorizeRequest, call, Durable, query } from "@shardloom/guest";

export default class Members extends Durable {
  override authorize(method: string, request: AuthorizeRequest): boolean {
    if (method === "join") return true;
    return this.query(request.header("x-org") ?? "org").has(request.header("x-user") ?? "");
  }

  override onConnect() {
    return "welcome";
  }

  @call join(user: string) {
    this.state.set(user, true);
    // The next query has an expired value to remove.
    this.state.set("recent", user, { ttl: 1 });
  }

  @query({ events: "*" }) has(user: string): boolean {
    return this.state.has(user);
  }

  @query async size() {
    return Promise.resolve(1);
  }
}
