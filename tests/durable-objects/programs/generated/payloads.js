// The values that a room sends on its sockets.

export const PAYLOADS = {
  text: () => "é😀\0",
  empty: () => "",
  long: () => "x".repeat(70_000),
  buffer: () => Uint8Array.of(0, 255).buffer,
  emptyBuffer: () => new ArrayBuffer(0),
  slice: () => Uint8Array.of(1, 2, 3, 4).subarray(1, 3),
  words: () => Uint16Array.of(1, 256),
  dataView: () => new DataView(Uint8Array.of(5, 6, 7).buffer, 1),
  blob: () => new Blob(["blob"]),
  number: () => 7,
  object: () => ({ a: 1 }),
  null: () => null,
};
