// The URL standard.
// The build of a shard function keeps all statements of this module, so it has only exports.

export { URLSearchParams } from "./search-params.js";
export { URL } from "./url-class.js";
