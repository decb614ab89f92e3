// Answers a gateway's listing of keys: with the objects of its application, or else with the keys of `keysOf`.

/// <reference types="node" />

import { current, within } from "./current.js";
import { problem } from "./inner-calls.js";
import { ask, text } from "./pipe.js";

/** The default and the maximum size of a page, as on a node. */
const KEYS_DEFAULT = 100;
const KEYS_MAX = 1000;

/** @type {(left: string, right: string) => number} */
const compareBytes = (left, right) => Buffer.compare(Buffer.from(left), Buffer.from(right));

/**
 * Returns the mock response to a URL of `/v1/keys/`, or undefined for any other.
 *
 * @param {URL} url
 * @param {import("./questions.js").Workloads} workloads
 * @param {string[] | undefined} grants Undefined allows every workload.
 */
export function keysResponse({ pathname, searchParams }, workloads, grants) {
  const [workload] = /^\/v1\/keys\/([^/]+)$/.exec(pathname)?.slice(1).map(decodeURIComponent) ?? [];
  if (workload === undefined) return undefined;
  const route = current.world?.member?.application.route(workload);
  if ((route?.isInvokable ?? grants?.includes(`invoke:${workload}`)) === false) return problem("forbidden", `the gateway lacks the grant invoke:${workload}`);

  /** @type {string[]} */
  const all = route?.world ? within(route.world, () => ask("objects").map(text)) : workloads.keysOf(workload);
  const [prefix, after] = [searchParams.get("prefix") ?? "", searchParams.get("after")];
  const limit = Math.min(Number(searchParams.get("limit") ?? KEYS_DEFAULT), KEYS_MAX);
  const keys = all.filter((key) => key.startsWith(prefix) && (after === null || compareBytes(key, after) > 0)).sort(compareBytes).slice(0, limit);
  return { json: { keys, next: keys.length === limit ? keys.at(-1) : null } };
}
