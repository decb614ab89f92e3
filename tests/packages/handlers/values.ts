// A class with a document of 10 KB, which has non-ASCII text and nulls.

import { call, Durable } from "@shardloom/guest";

const initial = () => ({
  revision: 0,
  items: Array.from({ length: 100 }, (_, id) => ({ id, title: `Übung ${id}: a café in 東京, with a few more words`, assignee: null, done: id % 3 === 0 })),
});
type Content = ReturnType<typeof initial>;

export default class Document extends Durable {
  @call add(amount: number): number {
    const content = this.state.get<Content>("content") ?? initial();
    content.revision += amount;
    this.state.set("content", content);
    return content.revision;
  }

  /** Returns the microseconds that each operation takes. */
  @call costs(repeats: number): Record<string, number> {
    const content = initial();
    const text = JSON.stringify(content);
    function time(operation: () => unknown): number {
      const start = Date.now();
      for (let count = 0; count < repeats; count++) operation();
      return ((Date.now() - start) * 1000) / repeats;
    }
    return {
      stringify: time(() => JSON.stringify(content)),
      set: time(() => this.state.set("content", content)),
      parse: time(() => JSON.parse(text)),
      get: time(() => this.state.get("content")),
    };
  }
}
