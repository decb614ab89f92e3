// Generates recipes for the values that `programs/generated/values.js` builds.

import { ERROR_CLASSES, LEAVES, UNCLONEABLE, VIEWS } from "../programs/generated/values.js";
import { Random } from "./random.js";

const FIELDS = ["a", "b", "0", "10", "", "é", "$", "v", "length", "name", "__proto__", "constructor", "toJSON"];
const ERROR_FIELDS = ["code", "status", "details", "remote", "retryable", "$"];
const MESSAGES = ["", "failed", "TypeError: nested", "two\nlines", "é😀"];

export class ValueGenerator extends Random {
  #leaf = () => this.either(
    () => ["leaf", this.pick(Object.keys(LEAVES))],
    () => ["json", this.pick([0, 1, -1.5, 2 ** 53, 1e21, 5e-324, true, false, null, "", "text", '"$"', "\0\n\\", "é😀", "\ud800"])],
  );

  #fields = (names, depth) => this.several(3, () => [this.pick(names), this.value(depth + 1)]);

  error(depth = 0) {
    const details = { name: this.pick(["StockError", "TypeError", ""]), cause: this.value(depth + 1), hidden: this.#leaf() };
    return ["error", this.pick(Object.keys(ERROR_CLASSES)), this.pick(MESSAGES), this.oneIn(2) ? this.#fields(ERROR_FIELDS, depth) : [], this.someFields(4, details)];
  }

  value(depth = 0) {
    if (this.oneIn(40)) return ["uncloneable", this.pick(Object.keys(UNCLONEABLE))];
    if (depth > 2 || this.oneIn(3)) return this.#leaf();
    const inner = () => this.value(depth + 1);
    return this.either(
      () => ["array", this.several(3, inner)],
      () => ["object", this.#fields(FIELDS, depth)],
      () => [this.pick(["sparse", "accessors"]), this.#fields(["0", "2", "a"], depth)],
      () => ["map", this.several(2, () => [inner(), inner()])],
      () => ["set", this.several(3, inner)],
      () => ["view", this.pick(VIEWS), this.below(3), this.below(3)],
      () => ["reference", this.below(4)],
      () => this.error(depth),
    );
  }
}
