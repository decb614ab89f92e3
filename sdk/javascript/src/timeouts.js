/** The milliseconds of the signals that `AbortSignal.timeout` has made. */
export const timeouts = new WeakMap();
