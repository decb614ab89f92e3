// A list of words that is saved only after a pause in the typing.

import { call, Durable, Invalid, query } from "@shardloom/guest";

/** Just within the time that a flush covers. */
const DEBOUNCE_MS = 9000;

export default class Draft extends Durable {
  static settings = { resident: true, background: true };

  private words = this.saved();
  private save?: ReturnType<typeof setTimeout>;

  @call type(word: string) {
    this.words.push(word);
    clearTimeout(this.save);
    this.save = setTimeout(() => this.state.set("words", this.words), DEBOUNCE_MS);
  }

  @call reject() {
    this.type("rejected");
    this.state.set("words", this.words);
    throw new Invalid("the word is not allowed");
  }

  @call inMemory() {
    return this.words;
  }

  @query saved() {
    return this.state.get<string[]>("words") ?? [];
  }
}
