// `node --import @shardloom/guest/testing/register --test`: gives a handler under test the interfaces of `world.js`.

import { register } from "node:module";

// A guest's clock shows UTC, wherever the machine is.
process.env.TZ = "UTC";
// Errors name the lines of TypeScript.
process.setSourceMapsEnabled(true);

register("./hooks.js", import.meta.url);
