// `node --import @shardloom/guest/testing/register --test`: gives a handler under test the interfaces of `world.js`.

import { createRequire, register } from "node:module";

// A guest's clock shows UTC, wherever the machine is.
process.env.TZ = "UTC";
// Errors name the lines of TypeScript.
process.setSourceMapsEnabled(true);

// core-js returns the native classes if it finds them. Handlers must get its own, as they do on a node.
const natives = ["URL", "URLSearchParams", "structuredClone"].map((name) => [name, Object.getOwnPropertyDescriptor(globalThis, name)]);
const require = createRequire(import.meta.url);
for (const [name] of natives) delete globalThis[name];
for (const path of ["url/index.js", "url-search-params/index.js", "structured-clone.js"]) require(`core-js-pure/actual/${path}`);
for (const [name, descriptor] of natives) Object.defineProperty(globalThis, name, descriptor);

register("./hooks.js", import.meta.url);
