// The defaults and limits of workflows. `docs/design/workflows.md` gives the reason for each.

import { encode } from "#engine";

import { stringify } from "../class/encoding.js";
import { Invalid } from "../failure.js";

export const SETTINGS = { timeout: "15m", limits: { deadline_ms: 30_000, changes: 4000 } };

export const RETRIES_DEFAULT = 5;
export const BACKOFF_MS_DEFAULT = 1000;
export const MAX_BACKOFF_MS_DEFAULT = 5 * 60_000;
export const TIMEOUT_MS_DEFAULT = 10 * 60_000;
export const TIMEOUT_MS_MAX = 14 * 60_000;
export const DEFERRALS_MAX = 20;
export const SIGNAL_GRACE_MS = 1000;
export const CALL_TIMEOUT_MS_DEFAULT = 10 * 60_000;

export const STEPS_MAX = 1000;
export const REPLAYED_STEPS_MAX = 16;
export const WAITS_PER_TURN_MAX = 100;
export const STARTS_PER_TURN_MAX = 100;
export const NAME_CHARACTERS_MAX = 128;
export const ERROR_CHARACTERS_MAX = 2000;
export const VALUE_BYTES_MAX = 1024 * 1024;
export const SIGNAL_BYTES_MAX = 64 * 1024;
export const PENDING_SIGNALS_MAX = STEPS_MAX;

/**
 * Encodes a value for the journal. Throws if it is not JSON or is too large.
 *
 * @param {unknown} value
 * @param {string} subject Names the value in an error.
 */
export function encodeValue(value, subject, bytesMax = VALUE_BYTES_MAX) {
  const bytes = encode(stringify(value, subject));
  if (bytes.length <= bytesMax) return bytes;
  throw new Invalid(`${subject} is ${bytes.length} bytes of JSON, but the limit is ${bytesMax}: store the data elsewhere, and pass its key`);
}
