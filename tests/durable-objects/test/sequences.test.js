// Generated storage operations. SHARDLOOM_SEED sets the first seed, and SHARDLOOM_RUNS their number.

import { describe, it } from "node:test";

import { Comparison } from "../comparison.js";
import { generateSequence } from "../sequences.js";

const FIRST_SEED = Number(process.env.SHARDLOOM_SEED ?? 0);
const RUNS = Number(process.env.SHARDLOOM_RUNS ?? 1000);

describe("storage, SQL and alarms", () => {
  const comparison = new Comparison("sequences");

  it(`${RUNS} generated sequences match workerd`, async (test) => {
    for (let seed = FIRST_SEED; seed < FIRST_SEED + RUNS; seed++) {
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
