// The global `structuredClone`.
// The build of a shard function keeps all statements of this module, so it has only exports.

export { structuredClone } from "./structured-clone.js";
