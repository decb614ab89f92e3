// The parts of componentize-qjs and of WASI 0.3 that the SDK uses internally.

/// <reference types="node" />

/** The result of an asynchronous import. */
type WitPromise<T> = Promise<T> & { cancel?(): void };

interface WitErrorCode {
  tag: string;
  val?: unknown;
}

type WitResult = { tag: "ok"; val?: Partial<Disposable> | null } | { tag: "err"; val: WitErrorCode };

interface WitStreamReader {
  next(): Promise<IteratorResult<Uint8Array>>;
  return(): Promise<unknown>;
}

interface WitFutureReader {
  read(): Promise<WitResult>;
  cancelRead(): void;
  drop(): void;
}

interface WitWriter<Value, Progress> {
  write(value: Value): Promise<Progress>;
  cancelWrite(): void;
  drop(): void;
}

declare const wit: {
  Stream: {
    (type: number): { readable: WitStreamReader; writable: WitWriter<Uint8Array, number> };
    U8: number;
  };
  Future: {
    (type: number): { readable: WitFutureReader; writable: WitWriter<WitResult, boolean> };
    RESULT_VOID_ERROR_CODE: number;
    RESULT_OPTION_OTHER_ERROR_CODE: number;
  };
};

declare module "wasi:clocks/monotonic-clock@0.3.0" {
  export function waitFor(nanoseconds: bigint): WitPromise<void>;
}

declare module "wasi:http/types@0.3.0" {
  export class Fields {
    append(name: string, value: Uint8Array): void;
    copyAll(): [string, Uint8Array][];
    [Symbol.dispose]?(): void;
  }
}
