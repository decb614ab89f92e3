// Divides the table `[deploy]` of `shardloom.toml` between the gateway and the objects. The CLI validates the values.

import { jsonType } from "../../src/cloudflare/variable.js";
import { Table } from "./config-file.js";

const GATEWAY_FIELDS = ["callers", "hosts", "origins", "reuse", "stream"];
const OBJECT_FIELDS = ["history", "key_limits", "pool"];
const SHARED_FIELDS = ["allow_missing_imports", "config", "grants", "limits", "links", "timeout"];
const ENVIRONMENT_FIELDS = ["callers", "config", "grants", "history", "hosts", "key_limits", "limits", "links", "origins", "pool", "timeout"];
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
 * Returns `[deploy]` with the overrides in `[env.NAME]`, by the rules of any other project.
 *
 * @param {Table} overrides The contents of `shardloom.toml`.
 * @param {string} name
 * @param {string | undefined} environment
 */
export function deployTableOf(overrides, name, environment) {
  const deploy = overrides.table("deploy").only([...GATEWAY_FIELDS, ...OBJECT_FIELDS, ...SHARED_FIELDS]);
  if (!environment) return new Table({ hosts: [`${name}.localhost`], ...deploy.values }, deploy.file, "deploy");
  const own = overrides.table("env").table(environment).only(ENVIRONMENT_FIELDS);
  const hosts = [`${name}-${environment.toLowerCase().replace(/[^a-z0-9]/g, "-")}.localhost`];
  const merged = ["config", "limits", "links"].map((field) => [field, { ...deploy.table(field).values, ...own.table(field).values }]);
  return new Table({ ...deploy.values, hosts, ...own.values, ...Object.fromEntries(merged) }, deploy.file, "deploy");
}

/**
 * Returns the generated project's `[env]`. It repeats the options that the CLI accepts only from an environment.
 *
 * @param {Table} overrides
 * @param {Table} deploy The result of `deployTableOf`.
 * @param {string | undefined} environment
 */
export function environmentTablesOf(overrides, deploy, environment) {
  if (!environment) return {};
  return { env: { [environment]: { hosts: deploy.values.hosts, links: overrides.table("env").table(environment).stringMap("links") } } };
}

/**
 * @param {Table} config The Wrangler file.
 * @param {Table} deploy
 * @param {string[]} classes Includes the deleted ones. The CLI compares them with those of the deployed version.
 * @param {string[] | undefined} crons The node starts the scheduler of a version that lists any.
 */
export function deployOptionsOf(config, deploy, classes, crons) {
  const { values } = deploy;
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
