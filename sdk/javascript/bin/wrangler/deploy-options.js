// Divides the table `[deploy]` of `shardloom.toml` between the gateway and the objects. The CLI validates the values.

import { jsonType } from "../../src/cloudflare/variable.js";

/** @import { Table } from "./config-file.js" */

const GATEWAY_FIELDS = ["callers", "hosts", "origins", "reuse", "stream"];
const OBJECT_FIELDS = ["history", "key_limits"];
const SHARED_FIELDS = ["allow_missing_imports", "config", "grants", "limits", "timeout"];
/** The other limits concern state, which a gateway lacks. */
const GATEWAY_LIMITS = ["deadline_ms", "log_bytes_per_s", "memory_bytes", "reply_bytes", "table_elements"];

/** The limits that programs expect from Cloudflare. */
const CPU_MS = 30_000;
const MEMORY_BYTES = 128 * 1024 * 1024;
/** The node's maximum, because one call can change the record of every socket. */
const CHANGES = 10_000;

/** @type {(values: object, keys: string[]) => object} */
const pick = (values, keys) => Object.fromEntries(Object.entries(values).filter(([key]) => keys.includes(key)));

/**
 * @param {Table} config The Wrangler file.
 * @param {Table} deploy
 * @param {string} name
 * @param {string[]} classes Includes the deleted ones. The CLI compares them with those of the deployed version.
 * @param {string[] | undefined} crons The node starts the scheduler of a version that lists any.
 */
export function deployOptionsOf(config, deploy, name, classes, crons) {
  const { values } = deploy.only([...GATEWAY_FIELDS, ...OBJECT_FIELDS, ...SHARED_FIELDS]);
  const vars = Object.entries(config.table("vars").values);
  const settings = Object.fromEntries(vars.map(([key, value]) => [key, typeof value === "string" ? value : JSON.stringify(value)]));
  const cpuMs = config.table("limits").only(["cpu_ms"]).values.cpu_ms ?? CPU_MS;
  const limits = { deadline_ms: cpuMs, memory_bytes: MEMORY_BYTES, changes: CHANGES, ...deploy.table("limits").values };
  const shared = { timeout: "60s", ...pick(values, SHARED_FIELDS), config: { ...settings, ...deploy.stringMap("config") } };
  const jsonVars = vars.filter(([, value]) => typeof value !== "string");
  return {
    // The round trip turns a TOML date into the string that the program reads.
    varTypes: Object.fromEntries(jsonVars.map(([key, value]) => [key, jsonType(JSON.parse(JSON.stringify(value)))])),
    gateway: {
      key_from: "none",
      hosts: [`${name}.localhost`],
      reuse: !values.stream,
      ...pick(values, GATEWAY_FIELDS),
      ...shared,
      limits: pick(limits, GATEWAY_LIMITS),
    },
    objects: {
      callers: "token",
      state_scope: "object",
      resident: true,
      read_only: ["key"],
      host_only: ["alarm", "$wake"],
      ...pick(values, OBJECT_FIELDS),
      ...shared,
      config: { ...shared.config, SHARDLOOM_CLASSES: [...classes].sort().join(), ...(crons && { SHARDLOOM_CRONS: crons.join("; ") }) },
      limits,
    },
  };
}
