// Passes a class's description from QuickJS to the build. The build has no channel to the evaluated module, so the
// description is left in memory, between markers, and the build finds it in the snapshot.

import { encode } from "../utf8.js";

/** Returns the marker. It is computed, so that the snapshot has no other copy. UTF-8 has neither of its bytes. */
export const marker = () => Uint8Array.from({ length: 16 }, (_, index) => (index % 3 === 0 ? 0xfe : 0xff));

/** @param {import("../class/definition.js").Definition} definition */
export function leaveDescription({ name, settings, helpers, methods }) {
  const text = encode(JSON.stringify({ name, settings, helpers, methods: [...methods.keys()] }));
  const { length } = marker();
  // The first byte distinguishes the description from a freed marker.
  const bytes = new Uint8Array(1 + length + text.length + 1).fill(0xfd);
  bytes.set(marker(), 1);
  bytes.set(text, 1 + length);
  Object.defineProperty(globalThis, Symbol("description"), { value: bytes });
}
