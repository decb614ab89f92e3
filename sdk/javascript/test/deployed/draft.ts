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

  @call trim(input: { text: string }) {
    this.type("thrown");
    this.state.set("words", this.words);
    this.type(input.text.trim());
  }

  @call async parse(text: string) {
    this.type("thrown after a wait");
    await new Promise((resolve) => setTimeout(resolve, 1));
    this.type(JSON.parse(text));
  }

  @call parseInCallback(text: string) {
    this.type("thrown in a callback");
    return new Promise((resolve) => setTimeout(() => resolve(JSON.parse(text)), 1));
  }

  @call trimInTimer() {
    this.timer("trim", 0).trim(JSON.parse("{}"));
  }

  @call exhaustMemory() {
    for (const buffers = []; ; ) buffers.push(new ArrayBuffer(16 << 20));
  }

  @call inMemory() {
    return this.words;
  }

  @query saved() {
    return this.state.get<string[]>("words") ?? [];
  }
}
