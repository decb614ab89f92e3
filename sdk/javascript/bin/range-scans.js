// Decides whether a component imports `ranges`, which older nodes and other runtimes lack. A bundler cannot drop unused
// methods or options, so the build looks for their names.

/** The option, as opposed to the method of arrays. */
const REVERSE = /\breverse\b(?!\()/;
const BUCKET_SCAN = /[."'`]scan\b/;
/** A class may take the whole range from its caller. */
const CLASS_LIST = /[."'`]list(Bytes)?\b/;

const OMITTED = "the build omitted reverse scans and bucket scans because the code never names them: write the call out, as in .scan({ prefix, reverse })";

/** The SDK's modules that name the option or the method themselves. */
export const SCAN_MODULES = ["src/bucket.js", "src/scan.js", "src/state.js"];

/**
 * Returns the replacement for `src/ranges.js` by its path, unless the component needs the module.
 *
 * @param {string} code The bundle without `SCAN_MODULES` and the class runtime.
 * @param {{ hasBucket: boolean, hasClass: boolean }} usage
 * @returns {Record<string, string>}
 */
export function rangesFor(code, { hasBucket, hasClass }) {
  const isNeeded = REVERSE.test(code) || (hasBucket && BUCKET_SCAN.test(code)) || (hasClass && CLASS_LIST.test(code));
  return isNeeded ? {} : { "src/ranges.js": `export function readRange() { throw new Error(${JSON.stringify(OMITTED)}); }` };
}
