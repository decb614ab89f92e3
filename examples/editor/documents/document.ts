// A Yjs document in memory, backed by a log of updates in the object's state.

import type { State } from "@shardloom/guest";
import * as Y from "yjs";

import { DOCUMENT_BYTES_MAX } from "./protocol.ts";

/** Updates in the log before it is compacted. This bounds the load time, and the rows that one call deletes. */
const UPDATES_MAX = 200;

const PREFIX = "update/";
const keyOf = (index: number) => PREFIX + String(index).padStart(4, "0");

export class StoredDocument {
  readonly doc = new Y.Doc();
  #state: State;
  #updates = 0;
  #bytes = 0;

  constructor(state: State) {
    this.#state = state;
    this.doc.transact(() => {
      for (const [, update] of state.listBytes(PREFIX)) {
        Y.applyUpdate(this.doc, update);
        this.#updates++;
        this.#bytes += update.length;
      }
    });
  }

  /**
   * Applies and stores an update. Returns false if the document would be too large. The state is then unchanged, but
   * `doc` is not, so the caller must discard this object.
   */
  apply(update: Uint8Array): boolean {
    Y.applyUpdate(this.doc, update);
    if (this.#updates < UPDATES_MAX && this.#bytes + update.length <= DOCUMENT_BYTES_MAX) {
      this.#append(update);
      return true;
    }
    // The snapshot omits deleted text, and includes updates that still wait for an earlier one.
    const snapshot = Y.encodeStateAsUpdate(this.doc);
    if (snapshot.length > DOCUMENT_BYTES_MAX) return false;
    while (this.#updates > 0) this.#state.delete(keyOf(--this.#updates));
    this.#bytes = 0;
    this.#append(snapshot);
    return true;
  }

  #append(update: Uint8Array) {
    this.#state.setBytes(keyOf(this.#updates++), update);
    this.#bytes += update.length;
  }
}
