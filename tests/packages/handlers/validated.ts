// A class whose arguments are validated by two Standard Schema libraries.

import { call, Durable, query } from "@shardloom/guest";
import * as v from "valibot";
import { z } from "zod";

export default class Orders extends Durable {
  @call(z.object({ item: z.string().trim(), count: z.int().default(1) }), v.optional(v.string()))
  place(order: { item: string; count: number }, note?: string) {
    return { ...order, note };
  }

  @query(v.pipe(v.string(), v.transform(Number))) double(value: number) {
    return 2 * value;
  }

  // @ts-expect-error The schema's output is a string.
  @call(z.string()) mistyped(count: number) {
    return count;
  }
}
