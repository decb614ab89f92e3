// The workflow that `bench/interfaces` runs, with the default settings.

import { type Step, Workflow } from "@shardloom/guest/workflow";

type Shape = "sequence" | "parallel" | "pipelines" | "signals" | "calls" | "sleeps" | "approvals" | "flaky" | "flaky parallel" | "ten failures" | "ten parallel failures";

function failIf(fails: boolean) {
  if (fails) throw new Error("try again");
}

export default class Shapes extends Workflow {
  async run(step: Step, shape: Shape, count: number) {
    const indexes = Array.from({ length: count }, (_, index) => index);
    const work = (index: number) => step.do(`step ${index}`, () => ({ index, name: `item ${index}` }));
    if (shape === "parallel") await Promise.all(indexes.map(work));
    if (shape === "pipelines") await Promise.all(indexes.slice(count / 2).map((index) => work(index).then(() => work(-index))));
    if (shape === "sequence") for (const index of indexes) await work(index);
    const attempt = (index: number, period: number) => step.do("try", { backoff: 1 }, () => failIf(index % period === 0 && step.attempt === 1));
    if (shape === "flaky") for (const index of indexes) await attempt(index, 10);
    if (shape === "flaky parallel") await Promise.all(indexes.map((index) => attempt(index, 10)));
    if (shape === "ten failures") for (const index of indexes) await attempt(index, count / 10);
    if (shape === "ten parallel failures") await Promise.all(indexes.map((index) => attempt(index, count / 10)));
    if (shape === "signals") for (let taken = 0; taken < count; taken++) await step.waitFor("next");
    if (shape === "calls") await Promise.all(indexes.map((index) => step.call(`call ${index}`, "interfaces", `${this.key}-${index}`).put(index)));
    if (shape === "sleeps") await Promise.all(indexes.map((index) => step.sleep(`sleep ${index}`, 2 * index)));
    if (shape === "approvals") await Promise.all(indexes.map((index) => step.waitFor(`approval ${index}`)));
  }
}
