// Joins the parts of a handler's `TextStream`, which can be lost or repeated.

export class TextAssembler {
  text = "";
  #attempt = "";

  /** @param {{ attempt: string, offset: number, text: string }} part */
  add({ attempt, offset, text }) {
    if (attempt !== this.#attempt) [this.#attempt, this.text] = [attempt, ""];
    if (offset <= this.text.length) this.text += text.slice(this.text.length - offset);
    return this.text;
  }
}
