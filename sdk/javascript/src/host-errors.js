// Distinguishes the host's rejections, such as a missing grant or a full quota, from the decisions of a program.

/** @type {WeakSet<object>} */
const rejectedWrites = /* @__PURE__ */ new WeakSet();

/** @param {Error} error */
export function fromHost(error) {
  rejectedWrites.add(error);
  return error;
}

/** @param {unknown} error */
export function isHostError(error) {
  const { name, code } = Object(error);
  if (name === "AskError") return code === "refused" || code === "invalid";
  return rejectedWrites.has(Object(error)) || code === "HTTP-request-denied" || code === "SQLITE_FULL";
}
