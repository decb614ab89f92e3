// The workflow of the type tests, and of the tests against real nodes.

import { type Step, Workflow } from "@shardloom/guest/workflow";

export default class Order extends Workflow {
  async run(step: Step<{ approved: { by: string } }>, item: string, count: number) {
    const cents = await step.do("price", () => count * 300);
    const { by } = await step.waitFor("approved");
    return { item, cents, by };
  }
}
