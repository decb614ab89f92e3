// The globals of a component that `@types/node` 20 does not declare. With the `dom` or `webworker` library, omit this file.

/// <reference types="node" />

import type { webcrypto } from "node:crypto";

import "urlpattern-polyfill";

/** A class without a public constructor. */
type Interface<Instance> = abstract new () => Instance;
type EventOptions = ConstructorParameters<typeof Event>[1];
type EventClass<Attributes> = new (type: string, options?: EventOptions & Partial<Attributes>) => Event & Readonly<Attributes>;

declare global {
  var self: typeof globalThis;
  var navigator: { readonly userAgent: string };
  var Performance: Interface<typeof performance>;
  var Crypto: Interface<webcrypto.Crypto>;
  var CryptoKey: Interface<webcrypto.CryptoKey>;
  var SubtleCrypto: Interface<webcrypto.SubtleCrypto>;
  type CryptoKey = webcrypto.CryptoKey;
  var ErrorEvent: EventClass<{ message: string; filename: string; lineno: number; colno: number; error: unknown }>;
  var PromiseRejectionEvent: EventClass<{ promise: Promise<unknown>; reason: unknown }>;

  /** Logs an error as an uncaught exception. The call continues. */
  function reportError(error: unknown): void;
}
