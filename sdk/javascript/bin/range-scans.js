// Decides whether a component imports `ranges`, which older nodes and other runtimes lack. A bundler cannot drop unused
// methods or options, so the build looks for their names.

/** The option, as opposed to the method of arrays. */
const REVERSE = /\breverse\b(?!\()/;
const BUCKET_SCAN = /[."'`]scan\b/;
/** A class may take the whole range from its caller. */
const CLASS_LIST = /[."'`]list(Bytes)?\b/;

const OMITTED = "the build omitted reverse scans and bucket scans because the code never names them: write the call out, as in .scan({ prefix, reverse })";

/** Replaces the module that has the import. */
export const WITHOUT_RANGES = { "src/ranges.js": `export function readRange() { throw new Error(${JSON.stringify(OMITTED)}); }` };

/** The SDK's modules that name the option or the method themselves. */
export const SCAN_MODULES = ["src/bucket.js", "src/ranges.js", "src/scan.js", "src/state.js"];

/**
 * @param {string} code The bundle without `SCAN_MODULES` and the class runtime.
 * @param {{ hasBucket: boolean, hasClass: boolean }} usage
 */
export function needsRanges(code, { hasBucket, hasClass }) {
  return REVERSE.test(code) || (hasBucket && BUCKET_SCAN.test(code)) || (hasClass && CLASS_LIST.test(code));
}
