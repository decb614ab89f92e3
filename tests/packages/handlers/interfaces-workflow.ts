// The workflow that `bench/interfaces` runs, with the default settings.

import { type Step, Workflow } from "@shardloom/guest/workflow";

export default class Shapes extends Workflow {
  async run(step: Step, shape: "sequence" | "parallel" | "pipelines" | "signals", count: number) {
    const indexes = Array.from({ length: count }, (_, index) => index);
    const work = (index: number) => step.do(`step ${index}`, () => ({ index, name: `item ${index}` }));
    if (shape === "parallel") await Promise.all(indexes.map(work));
    if (shape === "pipelines") await Promise.all(indexes.slice(count / 2).map((index) => work(index).then(() => work(-index))));
    if (shape === "sequence") for (const index of indexes) await work(index);
    if (shape === "signals") for (let taken = 0; taken < count; taken++) await step.waitFor("next");
  }
}
