// An order as a durable workflow. Each key is one run, which survives restarts and failovers.

import { Workflow } from "@shardloom/guest/workflow";

export default class Order extends Workflow {
  /**
   * @param {import("@shardloom/guest/workflow").Step<{ approved: boolean }>} step
   * @param {string} item
   */
  async run(step, item) {
    // A step is retried if it throws. Its result and its writes commit exactly once.
    const reservation = await step.do("reserve", () => {
      // Call other services here, and pass step.key as the idempotency key.
      return { item, id: step.key };
    });

    // A waiting run uses no memory. The result is undefined after the timeout.
    if (!(await step.waitFor("approved", { timeout: "1d" }))) return "not approved";

    await step.do("ship", () => this.state.set("shipment", reservation));
    return `shipped ${item}`;
  }
}
