// The node's log.

import { log as hostLog } from "wasi:logging/logging@0.1.0-draft";

import { isBuilding, noteAtBuild } from "./starting.js";

/** @type {typeof hostLog} */
function write(level, context, message) {
  if (isBuilding()) noteAtBuild(`logs in top-level code, which runs only during the build: ${JSON.stringify(message)}`);
  else hostLog(level, context, message);
}

/** Writes to the node's log. */
export const log = Object.freeze(
  Object.fromEntries(
    ["trace", "debug", "info", "warn", "error", "critical"].map((level) => [
      level,
      (message, context = "handler") => write(level, context, String(message)),
    ]),
  ),
);
