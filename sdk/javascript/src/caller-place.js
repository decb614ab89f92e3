// The place in the source from which the SDK was called.

import { context } from "./context.js";

/** Returns the file and line of the innermost caller outside the SDK. */
export function callerPlace() {
  if (context.callerPlace !== undefined) return context.callerPlace();
  const limit = Error.stackTraceLimit;
  // The SDK's own frames are hidden, but count towards the limit.
  Error.stackTraceLimit = 64;
  const { stack = "" } = new Error();
  Error.stackTraceLimit = limit;
  return /\(([^()]+:\d+)\)/.exec(stack)?.[1];
}

/** Like `callerPlace`, but returns undefined if the caller is a package. */
export function ownCallerPlace() {
  const place = callerPlace();
  return place?.includes("node_modules") ? undefined : place;
}
