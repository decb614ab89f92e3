// Seeded choices, and the seeds that a test runs.

import { createHash } from "node:crypto";

/** SHARDLOOM_SEED sets the first seed, and SHARDLOOM_RUNS their number. */
export function seedsOf(defaultRuns) {
  const first = Number(process.env.SHARDLOOM_SEED ?? 0);
  return Array.from({ length: Number(process.env.SHARDLOOM_RUNS ?? defaultRuns) }, (_, index) => first + index);
}

export class Random {
  #seed;
  #draws = 0;

  constructor(seed) {
    this.#seed = seed;
  }

  below(limit) {
    return createHash("sha256").update(`${this.#seed} ${this.#draws++}`).digest().readUInt32BE() % limit;
  }

  oneIn = (count) => this.below(count) === 0;
  pick = (choices) => choices[this.below(choices.length)];
  /** Calls one of the functions. */
  either = (...creators) => this.pick(creators)();
  several = (countMax, create) => Array.from({ length: this.below(countMax + 1) }, create);
  /** Keeps each field with a probability of one in `count`. */
  someFields = (count, fields) => Object.fromEntries(Object.entries(fields).filter(() => this.oneIn(count)));
}
