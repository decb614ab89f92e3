// A shard handler without a class.

import { methods, state } from "@shardloom/guest";

export const handler = methods({
  add() {
    const total = (state.getJson<number>("total") ?? 0) + 1;
    state.setJson("total", total);
    return String(total);
  },
});
