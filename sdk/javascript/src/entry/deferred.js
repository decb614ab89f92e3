// The entry of a handler that reads settings outside of functions: its module runs at the first call of each instance.

import "../web/locales.js";
import "../web/random.js";

import { endBy } from "../mistake.js";
import { setStarting } from "../starting.js";
import { handlerOf } from "./exported.js";

let loaded;

function load() {
  setStarting("instance");
  try {
    return handlerOf(require("shardloom-handler"));
  } catch (error) {
    endBy(error);
    throw error;
  } finally {
    setStarting(undefined);
  }
}

export const handler = { handle: (request) => (loaded ??= load()).handle(request) };
