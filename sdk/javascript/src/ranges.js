// The import for reverse scans and bucket scans. The build replaces this module in a handler that needs neither: see `bin/range-scans.js`.

/// <reference path="./world.d.ts" />

export { scan as readRange } from "shardloom:shard/ranges@0.1.0";
