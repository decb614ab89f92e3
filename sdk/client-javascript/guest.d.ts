/** The part of `@shardloom/guest` that `gateway.js` uses. The build and the test kit resolve it. */
declare module "@shardloom/guest/inner-call" {
  interface Options {
    kind: string;
    headers: [string, string][];
  }

  interface InnerCall {
    workload: string;
    key: string;
    method: string;
    subject: string;
    options: Options;
    body: string;
    signal: AbortSignal | undefined;
  }

  export const PLAIN_CALL: Options;
  export function callObject(request: InnerCall): Promise<Uint8Array>;
  export function decode(bytes: Uint8Array): string | undefined;
}
