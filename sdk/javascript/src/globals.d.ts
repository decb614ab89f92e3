// The globals of a component that `@types/node` does not declare. With the `dom` or `webworker` library, omit this file.

/// <reference types="node" />

type Rejection = { promise: Promise<unknown>; reason: unknown };

declare global {
  var self: typeof globalThis;
  var PromiseRejectionEvent: new (type: string, options?: ConstructorParameters<typeof Event>[1] & Partial<Rejection>) => Event & Readonly<Rejection>;

  /** Logs an error as an uncaught exception. The call continues. */
  function reportError(error: unknown): void;
}

export {};
