// Controls the call's transaction. Only a component that uses this module imports the interface.

/// <reference path="./world.d.ts" />

import * as host from "shardloom:shard/transaction@0.1.0";

import { expectCall } from "./starting.js";

export function discard() {
  expectCall("writes can be discarded");
  host.discard();
}
