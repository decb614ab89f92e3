// The awareness protocol, which carries each user's name and cursor.
//
// The `Awareness` class of y-protocols is not used here. It expires clients on an interval, and a JavaScript timer does
// not outlive a call. Each client's presence is stored with its socket instead, and ends when the socket closes.

import * as decoding from "lib0/decoding";
import * as encoding from "lib0/encoding";

export const MESSAGE_AWARENESS = 1;

/** `clock` increases with each change. A `state` of null means that the client has left. */
export type Presence = { client: number; clock: number; state: unknown };

/** Reads the rest of an awareness message. */
export function readPresences(message: decoding.Decoder): Presence[] {
  const decoder = decoding.createDecoder(decoding.readVarUint8Array(message));
  const presences = [];
  for (let count = decoding.readVarUint(decoder); count > 0; count--) {
    const client = decoding.readVarUint(decoder);
    const clock = decoding.readVarUint(decoder);
    presences.push({ client, clock, state: JSON.parse(decoding.readVarString(decoder)) });
  }
  return presences;
}

export function awarenessMessage(presences: Presence[]): Uint8Array {
  const update = encoding.encode((encoder) => {
    encoding.writeVarUint(encoder, presences.length);
    for (const { client, clock, state } of presences) {
      encoding.writeVarUint(encoder, client);
      encoding.writeVarUint(encoder, clock);
      encoding.writeVarString(encoder, JSON.stringify(state));
    }
  });
  return encoding.encode((encoder) => {
    encoding.writeVarUint(encoder, MESSAGE_AWARENESS);
    encoding.writeVarUint8Array(encoder, update);
  });
}
