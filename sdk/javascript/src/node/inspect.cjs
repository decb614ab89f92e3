// Loads `node-inspect-extracted`. It copies the members of `Atomics`, which QuickJS lacks, but never calls them.

const hasAtomics = "Atomics" in globalThis;
if (!hasAtomics) Reflect.set(globalThis, "Atomics", {});
module.exports = require("node-inspect-extracted");
if (!hasAtomics) Reflect.deleteProperty(globalThis, "Atomics");
