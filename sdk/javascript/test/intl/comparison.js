// Compares a node's `Intl` with that of Node.js. SHARDLOOM_RUNS sets the rounds, and SHARDLOOM_SEED the seed.

/** @import { Case, Outcome } from "./evaluate.js" */

import assert from "node:assert/strict";
import { test } from "node:test";

import { generateCases } from "./cases.js";
import { LONG_ZONE_NAMES, NODE_CLDR, explain, hasLongZoneName } from "./differences.js";
import { evaluate } from "./evaluate.js";

/** The cases of one call, which must fit into a debug build's CPU time limit. */
const BATCH = 100;
/** The largest share of the long zone names that may differ. About 3% do. */
const LONG_ZONE_NAMES_MAX = 0.08;

/** @type {(counts: Map<string, number>, name: string) => void} */
const count = (counts, name) => void counts.set(name, (counts.get(name) ?? 0) + 1);

/** @param {(cases: Case[]) => Promise<Outcome[]>} evaluateOnNode */
export function intlComparison(evaluateOnNode) {
  const skip = !process.versions.cldr?.startsWith(`${NODE_CLDR}.`) && `the listed differences are those from a Node.js with CLDR ${NODE_CLDR}`;
  test("Intl on a node equals that of Node.js, apart from the listed differences", { skip }, async (context) => {
    const onlyInNodeJs = { service: "DateTimeFormat", locale: "en", options: { dayPeriod: "long" }, values: [0] };
    assert.deepEqual([evaluate(onlyInNodeJs).error, await evaluateOnNode([onlyInNodeJs])], [undefined, [{ error: "RangeError" }]]);

    const cases = generateCases(Number(process.env.SHARDLOOM_SEED ?? 1), Number(process.env.SHARDLOOM_RUNS ?? 1));
    const [totals, equal, byRule] = [new Map(), new Map(), new Map()];
    const unexplained = [];
    for (let start = 0; start < cases.length; start += BATCH) {
      const batch = cases.slice(start, start + BATCH);
      const outcomes = await evaluateOnNode(batch);
      for (const [index, input] of batch.entries()) {
        const [ours, theirs] = [outcomes[index], evaluate(input)];
        const rules = explain(input, ours, theirs);
        count(totals, input.service);
        if (rules === undefined) unexplained.push({ input, ours, theirs });
        else if (rules.every((name) => name.startsWith("resolvedOptions"))) count(equal, input.service);
        for (const name of rules ?? []) count(byRule, name);
      }
    }
    for (const [service, total] of totals) context.diagnostic(`${service}: the same output in ${equal.get(service)} of ${total} cases`);
    for (const [name, total] of byRule) context.diagnostic(`${total} × ${name}`);
    assert.equal(unexplained.length, 0, unexplained.slice(0, 10).map((found) => JSON.stringify(found)).join("\n"));
    assert.ok((byRule.get(LONG_ZONE_NAMES) ?? 0) <= cases.filter(hasLongZoneName).length * LONG_ZONE_NAMES_MAX);
  });
}
