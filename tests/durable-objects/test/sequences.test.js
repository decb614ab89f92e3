// Generated storage operations. SHARDLOOM_SEED sets the first seed, and SHARDLOOM_RUNS their number.

import { describe, it } from "node:test";

import { Comparison } from "../comparison.js";
import { seedsOf } from "../generators/random.js";
import { generateSequence } from "../generators/storage.js";

const SEEDS = seedsOf(1000);

describe("storage, SQL and alarms", () => {
  const comparison = new Comparison("sequences");

  it(`${SEEDS.length} generated sequences match workerd`, async (test) => {
    for (const seed of SEEDS) {
      const sequence = generateSequence(seed);
      try {
        await comparison.check(async (endpoint) => ({ calls: await endpoint.json(`/${seed}`, sequence) }));
      } catch (error) {
        test.diagnostic(`seed ${seed}: ${JSON.stringify(sequence)}`);
        throw error;
      }
    }
  });
});
