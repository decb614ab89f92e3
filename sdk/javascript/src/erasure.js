// Has an object forgotten. It is apart, as timers are: a component that erases nothing does not import the interface.

import * as erasure from "shardloom:shard/erasure@0.1.0";

import { written } from "./write.js";

/** Erases the object of the call, once the call has replied. */
export function erase() {
  written(() => erasure.erase());
}
