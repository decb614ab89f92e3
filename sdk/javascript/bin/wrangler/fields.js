// Classifies the top-level fields of a Wrangler file, so that none is ignored silently.

/** @import { Table } from "./config-file.js" */

const TRANSLATED = `$schema name main compatibility_date compatibility_flags durable_objects migrations exports vars assets alias define
  rules limits build no_bundle jsx_factory jsx_fragment triggers`.split(/\s+/);

/** These configure Cloudflare's service or tools, and do not change the program's results. */
const WITHOUT_EFFECT = `account_id compliance_region dependencies_instrumentation dev keep_names keep_vars logpush minify observability
  placement preserve_file_names preview_urls previews send_metrics upload_source_maps workers_dev`.split(/\s+/);

const SET_HOSTS = "set `hosts` under [deploy] in shardloom.toml";
const REPLACED = new Map([
  ["route", SET_HOSTS],
  ["routes", SET_HOSTS],
  ["secrets", "set them with `shardloom secrets`"],
]);

export const BINDINGS = `agent_memory ai ai_search ai_search_namespaces analytics_engine_datasets artifacts browser d1_databases
  dispatch_namespaces flagship hyperdrive images kv_namespaces media mtls_certificates pipelines queues r2_buckets ratelimits
  secrets_store_secrets send_email services stream vectorize version_metadata vpc_networks vpc_services worker_loaders workflows`.split(/\s+/);

/** @type {(value: unknown) => boolean} */
export const isEmpty = (value) => typeof value === "object" && Object.values(value ?? {}).every(isEmpty);

/** @type {(config: Table, field: string) => string[]} */
function bindingNames(config, field) {
  if (field === "queues") return bindingNames(config.table(field).only(["producers"]), "producers");
  const tables = Array.isArray(config.values[field]) ? config.tables(field) : [config.table(field)];
  return tables.map((table) => table.optionalString("binding") ?? table.string("name"));
}

/**
 * Throws one error for all unsupported fields. Returns the field of each binding that will throw when it is used.
 *
 * @param {Table} config
 * @param {{ allowsMissing: boolean, notes: string[] }} context
 */
export function checkFields(config, { allowsMissing, notes }) {
  const fields = config.keys.filter((field) => !TRANSLATED.includes(field) && !isEmpty(config.values[field]));
  const ignored = fields.filter((field) => WITHOUT_EFFECT.includes(field));
  if (ignored.length > 0) notes.push(`these Wrangler fields have no effect: ${ignored.join(", ")}`);

  /** @type {Record<string, string>} */
  const missingBindings = {};
  const errors = [];
  for (const field of fields.filter((field) => !ignored.includes(field))) {
    if (REPLACED.has(field)) {
      notes.push(`the Wrangler field ${field} has no effect: ${REPLACED.get(field)}`);
    } else if (BINDINGS.includes(field)) {
      const names = bindingNames(config, field);
      for (const name of names) missingBindings[name] = field;
      const advice = "remove it, or set `allow_missing_imports = true` under [deploy] in shardloom.toml to fail only on use";
      if (allowsMissing) notes.push(`${field} is not supported, so using ${names.join(" or ")} will throw`);
      else errors.push(config.error(field, `(${names.join(", ")}) is not supported: ${advice}`));
    } else {
      errors.push(config.error(field, "is not supported: remove it, or check its spelling"));
    }
  }
  if (errors.length > 0) throw new Error(errors.map(({ message }) => message).join("\n"));
  return missingBindings;
}
