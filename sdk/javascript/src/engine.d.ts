// The module `#engine`, which the engine implements natively. In Node.js, `testing/engine.js` stands in for it.

/** The result of an asynchronous import. Unless it has completed immediately, `cancel` ends it and settles it. */
export type HostPromise<T> = Promise<T> & { cancel?(): void };

export interface ErrorCode {
  tag: string;
  val?: unknown;
}

export type Outcome = { tag: "ok"; val?: Partial<Disposable> | null } | { tag: "err"; val: ErrorCode };

/** The readable end of a stream or future. */
export interface Reader<T> extends Disposable {
  /** Resolves to null at the end of a stream, and if it is cancelled. */
  read(): HostPromise<T | null>;
}

/** The writable end of a stream or future. That of a future can be disposed of only after a write. */
export interface Writer<T> extends Disposable {
  /** Resolves to the number of bytes or values written, which is zero if the reader is gone. */
  write(value: T): HostPromise<number>;
}

/** Creates a stream or future of a type that an import uses, which is spelled as in WIT. */
export function createChannel(type: "stream<u8>"): [Reader<Uint8Array>, Writer<Uint8Array>];
export function createChannel(type: `future<${string}>`): [Reader<Outcome>, Writer<Outcome>];

/** Encodes text as UTF-8. A lone surrogate becomes U+FFFD. */
export function encode(text: string): Uint8Array<ArrayBuffer>;
/** Returns undefined if the bytes are not valid UTF-8. */
export function decode(bytes: Uint8Array): string | undefined;
/**
 * Returns the JSON of a tree of plain objects, arrays and primitives, if parsing gives that tree back. It runs no code of the
 * program. Undefined only means that the caller must look at the value itself.
 */
export function exactJson(value: unknown): string | undefined;

/** Runs a function when no microtask is left. The microtasks that it adds run before the next such function. */
export function onIdle(callback: () => void): void;
/** Whether a microtask is queued. */
export function hasJobs(): boolean;

export interface Hooks {
  /** Each microtask sets `current` to the value that it had at the `await`, `then` or `queueMicrotask`. */
  context?: { current: unknown };
  /** A promise without a handler has been rejected. */
  rejected?(promise: Promise<unknown>, reason: unknown): void;
  /** Such a promise now has a handler. */
  handled?(promise: Promise<unknown>): void;
  /** A microtask has thrown. */
  uncaught?(error: unknown): void;
  /** The engine is about to trap, because an export has thrown or has returned an invalid value. */
  fatal(error: unknown): void;
}

export function setHooks(hooks: Hooks): void;

/** Returns the bytes that the build has passed to the module. */
export function takeBuildInput(): Uint8Array<ArrayBuffer>;
/** Passes text from top-level code to the build. */
export function setBuildOutput(text: string): void;
/** Fills an array with random bytes during the build, which has no host. */
export function fillAtBuild(bytes: Uint8Array): Uint8Array;
