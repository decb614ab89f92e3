// Translates the compatibility date and flags.

/** Behaviors that depend on the date, with the flags that override it. */
const SWITCHES = {
  deleteAllDeletesAlarm: { since: "2026-02-24", on: "delete_all_deletes_alarm", off: "delete_all_preserves_alarm" },
  hasBlobMessages: { since: "2026-03-17", on: "websocket_standard_binary_type", off: "no_websocket_standard_binary_type" },
  navigationPrefersAssets: { since: "2025-04-01", on: "assets_navigation_prefers_asset_serving", off: "assets_navigation_has_no_effect" },
};

/** Flags that ask for behavior that the SDK always has. */
const ALWAYS_ON = `enable_ctx_exports enhanced_error_serialization formdata_parser_supports_files global_fetch_strictly_public global_navigator
  nodejs_als nodejs_compat nodejs_compat_populate_process_env nodejs_compat_v2 rpc streams_enable_constructors
  transformstream_enable_standard_constructor url_standard web_socket_auto_reply_to_close`.split(/\s+/);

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
  return {
    deleteAllDeletesAlarm: isOn(SWITCHES.deleteAllDeletesAlarm),
    hasBlobMessages: isOn(SWITCHES.hasBlobMessages),
    navigationPrefersAssets: isOn(SWITCHES.navigationPrefersAssets),
  };
}
