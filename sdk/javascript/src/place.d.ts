/// <reference path="./world.d.ts" />

import type { Place } from "shardloom:shard/shard-info@0.1.0";

export type { Place };

/** Where the instance runs now; the epoch may rise between two calls. A component that asks runs on Shardloom alone. */
export function place(): Place;

export interface Placement {
  /** The shard's pool. A gateway has none. */
  pool: string | undefined;
  /** The node's zone, or the empty string if it has none. */
  zone: string;
  /** The node's labels. */
  labels: Record<string, string>;
}

/** Returns the shard's pool, and the node's zone and labels. */
export function placement(): Placement;
