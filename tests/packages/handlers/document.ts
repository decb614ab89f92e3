// A Yjs document that is saved with a debounce, and counts the losses of its memory.

import { call, Conflict, Durable, query } from "@shardloom/guest";
import debounce from "lodash/debounce.js";
import * as Y from "yjs";

export default class Document extends Durable {
  static settings = { resident: true, background: true };

  private doc?: Y.Doc;

  authorize(method: string) {
    return method !== "forbidden";
  }

  @call type(text: string, debounceMs: number) {
    if (this.doc === undefined) {
      const doc = (this.doc = this.load());
      doc.on("update", debounce(() => this.state.setBytes("doc", Y.encodeStateAsUpdate(doc)), debounceMs));
    }
    this.doc.getText().insert(this.doc.getText().length, text);
    return this.doc.getText().toString();
  }

  @call forbidden() {}

  @call reject() {
    throw new Conflict("rejected");
  }

  @query saved() {
    return this.load().getText().toString();
  }

  @query resets() {
    return this.state.get<number>("resets") ?? 0;
  }

  onReset() {
    this.state.set("resets", this.resets() + 1);
  }

  private load() {
    const [doc, stored] = [new Y.Doc(), this.state.getBytes("doc")];
    if (stored) Y.applyUpdate(doc, stored);
    return doc;
  }
}
