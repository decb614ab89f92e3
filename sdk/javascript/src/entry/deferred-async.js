// Like `deferred.js`, for a handler that may await. Its top-level code may await too.

import "../web/locales.js";
import "../web/random.js";

import { endBy } from "../mistake.js";
import { setStarting } from "../starting.js";
import { handlerOf } from "./exported.js";

/** @type {Record<"handle" | "handleBuffered", (request: unknown) => unknown> | undefined} */
let loaded;

async function load() {
  setStarting("instance");
  try {
    // @ts-expect-error The bundler resolves this name to the handler's module.
    return (loaded = handlerOf(await import("shardloom-handler")));
  } catch (error) {
    endBy(error);
    throw error;
  } finally {
    setStarting(undefined);
  }
}

/** @type {(method: "handle" | "handleBuffered") => (request: unknown) => unknown} */
const afterLoading = (method) => (request) => (loaded === undefined ? load().then((first) => first[method](request)) : loaded[method](request));

export const handler = { handle: afterLoading("handle"), handleBuffered: afterLoading("handleBuffered") };
