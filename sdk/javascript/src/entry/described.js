// The entry of a build that only describes a class, because the real component defers its top-level code.

import "../web/locales.js";
import "../web/random.js";
import "./describing.js";
// @ts-expect-error The bundler resolves this name to the handler's module.
import * as exports from "shardloom-handler";

import { handlerOf } from "./exported.js";

export const handler = handlerOf(exports);
