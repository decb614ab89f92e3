// The counter of a new project, written with `methods()`, for `bench/classes.js`.

import { Invalid, json, methods, state } from "@shardloom/guest";

const count = () => state.getJson<number>("count") ?? 0;

export const handler = methods({
  add: (request) => {
    const [amount] = request.json() as [number];
    if (!Number.isInteger(amount)) throw new Invalid("the amount must be an integer");
    const total = count() + amount;
    state.setJson("count", total);
    return json(total);
  },
  count: () => json(count()),
});
