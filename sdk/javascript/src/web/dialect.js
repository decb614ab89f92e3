// The web classes follow their standards. In a Wrangler project they follow workerd instead, where it deviates.

/**
 * @typedef {object} Dialect The rules that are too large for every bundle to contain.
 * @property {boolean} keepsBom Whether the text of a body keeps a byte order mark.
 * @property {(init: import("./response.js").ResponseInit) => import("./response.js").Response} upgradeResponse Creates a response with a `webSocket`.
 * @property {(status: number) => string} statusTextOf Returns the status text of a fetched response that has none.
 * @property {(method: string) => string} methodOf Validates and normalizes a method.
 * @property {(options: Record<string, unknown>, init: Record<string, unknown>) => void} addRequestOptions Validates and copies them.
 */

/** @type {Dialect | undefined} */
export let workerd;

/** @param {Dialect} dialect */
export function followWorkerd(dialect) {
  workerd = dialect;
}
