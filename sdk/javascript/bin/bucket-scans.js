// Keeps an HTTP component portable. Other runtimes lack `ranges`, and a bundler cannot drop the unused method of a
// bucket that imports it, so the build looks for the method's name.

const OMITTED = "the build omitted bucket scans because the code never calls scan() by name";

/** Matches code that may scan a bucket. */
export const BUCKET_SCAN = /[."'`]scan\b/;

/** Replaces the module that has the import. */
export const WITHOUT_RANGES = { "src/ranges.js": `export function readRange() { throw new Error(${JSON.stringify(OMITTED)}); }` };
