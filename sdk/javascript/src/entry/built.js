// The entry of a build that has told what it has found: the handler's module runs while it is built.

import "../web/locales.js";
import "../web/random.js";
import { stopWatching } from "./watching.js";
import * as exports from "shardloom-handler";

import { handlerOf } from "./exported.js";

stopWatching();

export const handler = handlerOf(exports);
