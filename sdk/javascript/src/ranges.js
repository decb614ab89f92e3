// The import for scans. The build replaces this module in an HTTP component that has none: see `bin/bucket-scans.js`.

/// <reference path="./world.d.ts" />

export { scan as readRange } from "shardloom:shard/ranges@0.1.0";
