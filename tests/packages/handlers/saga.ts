// An order that is charged and then shipped. The configuration value BUG makes it throw between the two.

import { config, Conflict } from "@shardloom/guest";
import { type Step, Workflow } from "@shardloom/guest/workflow";

export default class Saga extends Workflow {
  async run(step: Step) {
    step.compensate("refund", () => this.post("refund", step));
    await step.do("charge", () => this.post("charge", step));
    if (config("BUG")) (1).toFixed(1000);
    await step.do("ship", () => this.post("ship", step));
  }

  private async post(action: string, step: Step) {
    const response = await fetch(`${config("SERVICES")}/${action}`, { method: "POST", body: this.key, headers: { "idempotency-key": step.key } });
    if (response.status === 409) throw new Conflict("rejected");
    if (!response.ok) throw new Error(`${action} returned ${response.status}`);
  }
}
