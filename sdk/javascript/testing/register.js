// `node --import @shardloom/guest/testing/register --test`: gives a handler under test the interfaces of `world.js`.

import { createRequire, registerHooks, setSourceMapsSupport } from "node:module";

import { load, resolve } from "./hooks.js";

// A guest's clock shows UTC, wherever the machine is.
process.env.TZ = "UTC";
// A guest has no `Temporal`. A polyfill would defer to that of Node.js, which ignores the test's clock.
delete globalThis.Temporal;
delete Date.prototype.toTemporalInstant;
// Errors name the lines of TypeScript.
setSourceMapsSupport(true, { nodeModules: true });

// core-js returns the native classes if it finds them. Handlers must get its own, as they do on a node.
const natives = ["URL", "URLSearchParams", "structuredClone"].map((name) => [name, Object.getOwnPropertyDescriptor(globalThis, name)]);
const require = createRequire(import.meta.url);
for (const [name] of natives) delete globalThis[name];
for (const path of ["url/index.js", "url-search-params/index.js", "structured-clone.js"]) require(`core-js-pure/actual/${path}`);
for (const [name, descriptor] of natives) Object.defineProperty(globalThis, name, descriptor);

registerHooks({ load, resolve });
