// The parts of WASI 0.3 that the SDK uses internally.

/// <reference types="node" />

declare module "wasi:clocks/monotonic-clock@0.3.0" {
  export function waitFor(nanoseconds: bigint): import("#engine").HostPromise<void>;
}

declare module "wasi:http/types@0.3.0" {
  export class Fields {
    append(name: string, value: Uint8Array): void;
    copyAll(): [string, Uint8Array][];
    [Symbol.dispose]?(): void;
  }
}
