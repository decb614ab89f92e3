import { type Step, Workflow } from "@shardloom/guest/workflow";

export default class Draw extends Workflow {
  async run(step: Step<{ next: boolean }>) {
    const first = await step.do("first", () => crypto.randomUUID());
    await step.waitFor("next");
    return [first, await step.do("second", () => crypto.randomUUID())];
  }
}
