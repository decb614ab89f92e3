// `process.env`: the settings of the deployment.

import { setting, settings } from "../setting.js";

/** What the handler has set or deleted itself. */
const changed = /* @__PURE__ */ new Map();

function read(name) {
  if (typeof name !== "string") return undefined;
  if (changed.has(name)) return changed.get(name);
  // The build replaces `process.env.NODE_ENV`. Packages also read it in ways that the build does not recognize.
  return name === "NODE_ENV" ? "production" : setting(name, Error);
}

const env = /* @__PURE__ */ new Proxy({}, {
  get: (plain, name) => read(name) ?? plain[name],
  has: (_, name) => read(name) !== undefined,
  set: (_, name, value) => Boolean(changed.set(name, String(value))),
  deleteProperty: (_, name) => Boolean(changed.set(name, undefined)),
  ownKeys: () => [...new Set([...settings().map(([name]) => name), ...changed.keys()])].filter((name) => read(name) !== undefined),
  getOwnPropertyDescriptor: (_, name) => (read(name) === undefined ? undefined : { value: read(name), enumerable: true, configurable: true, writable: true }),
});

export { env as "process.env" };
