// Where the guest runs. It is apart, since it is what a component of wasi:http finds on Shardloom alone.

import { current as currentLocation } from "shardloom:shard/placement@0.1.0";
import { current } from "shardloom:shard/shard-info@0.1.0";

import { expectCall } from "./starting.js";

/** Where the instance runs now. */
export function place() {
  expectCall("shard information is available");
  const found = current();
  return { ...found, epoch: Number(found.epoch), version: Number(found.version) };
}

/** Returns the shard's pool, and the node's zone and labels. */
export function placement() {
  expectCall("the placement is available");
  const { pool, zone, labels } = currentLocation();
  return { pool: pool ?? undefined, zone, labels: Object.fromEntries(labels) };
}
