// Translates the compatibility date and flags.

/** Behaviors that depend on the date, with the flags that override it. */
const SWITCHES = {
  deleteAllDeletesAlarm: { since: "2026-02-24", on: "delete_all_deletes_alarm", off: "delete_all_preserves_alarm" },
  hasBlobMessages: { since: "2026-03-17", on: "websocket_standard_binary_type", off: "no_websocket_standard_binary_type" },
  hasNoCacheMode: { since: "2025-08-07", on: "cache_no_cache_enabled", off: "cache_no_cache_disabled" },
  keepsErrorProperties: { since: "2026-04-21", on: "enhanced_error_serialization", off: "legacy_error_serialization" },
  limitsCloseReason: { since: "2026-03-03", on: "websocket_close_reason_byte_limit", off: "no_websocket_close_reason_byte_limit" },
  repliesToClose: { since: "2026-04-07", on: "web_socket_auto_reply_to_close", off: "web_socket_manual_reply_to_close" },
  stripsAuthorization: { since: "2025-09-01", on: "strip_authorization_on_cross_origin_redirect", off: "retain_authorization_on_cross_origin_redirect" },
  stripsBom: { since: "2026-01-13", on: "strip_bom_in_read_all_text", off: "do_not_strip_bom_in_read_all_text" },
  navigationPrefersAssets: { since: "2025-04-01", on: "assets_navigation_prefers_asset_serving", off: "assets_navigation_has_no_effect" },
};

/** Flags that ask for behavior that the SDK always has. */
const ALWAYS_ON = `enable_ctx_exports formdata_parser_supports_files global_fetch_strictly_public global_navigator
  nodejs_als nodejs_compat nodejs_compat_populate_process_env nodejs_compat_v2 rpc streams_enable_constructors
  transformstream_enable_standard_constructor url_standard`.split(/\s+/);

/** @param {import("./config-file.js").Table} config */
export function compatibilityOf(config) {
  const date = config.string("compatibility_date");
  if (!/^\d{4}-\d\d-\d\d$/.test(date)) throw config.error("compatibility_date", "must have the form YYYY-MM-DD");
  const flags = config.strings("compatibility_flags");
  const known = [...ALWAYS_ON, ...Object.values(SWITCHES).flatMap(({ on, off }) => [on, off])];
  const unknown = flags.filter((flag) => !known.includes(flag));
  if (unknown.length > 0) throw config.error("compatibility_flags", `has flags that are not supported: ${unknown.join(", ")}`);

  /** @param {{ since: string, on: string, off: string }} behavior */
  const isOn = ({ since, on, off }) => flags.includes(on) || (date >= since && !flags.includes(off));
  const entries = Object.entries(SWITCHES).map(([name, behavior]) => [name, isOn(behavior)]);
  return /** @type {Record<keyof typeof SWITCHES, boolean>} */ (Object.fromEntries(entries));
}

/** @param {import("./config-file.js").Table} config */
export function enabledFlagsOf(config) {
  const behaviors = Object.entries(compatibilityOf(config)).filter(([, isOn]) => isOn);
  const implied = behaviors.map(([name]) => SWITCHES[/** @type {keyof typeof SWITCHES} */ (name)].on);
  return [...new Set([...config.strings("compatibility_flags"), ...implied])];
}
