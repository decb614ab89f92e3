// The globals of a component that `@types/node` 20 does not declare. With the `dom` or `webworker` library, omit this file.

/// <reference types="node" />

import type { URLPattern as Pattern } from "urlpattern-polyfill/urlpattern";

type EventOptions = ConstructorParameters<typeof Event>[1];
type EventClass<Attributes> = new (type: string, options?: EventOptions & Partial<Attributes>) => Event & Readonly<Attributes>;

declare global {
  var self: typeof globalThis;
  var navigator: { readonly userAgent: string };
  var ErrorEvent: EventClass<{ message: string; filename: string; lineno: number; colno: number; error: unknown }>;
  var PromiseRejectionEvent: EventClass<{ promise: Promise<unknown>; reason: unknown }>;
  var URLPattern: typeof Pattern;
  type URLPattern = Pattern;

  /** Logs an error as an uncaught exception. The call continues. */
  function reportError(error: unknown): void;
}
