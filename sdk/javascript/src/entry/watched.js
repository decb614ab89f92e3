// The entry of the first build. It ends with an error that tells what the handler does outside of functions, if there is anything to tell.

import "../web/locales.js";
import "../web/random.js";
import { stopWatching } from "./watching.js";
import * as exports from "shardloom-handler";

import { tellFound } from "../starting.js";
import { handlerOf } from "./exported.js";

stopWatching();
tellFound();

export const handler = handlerOf(exports);
