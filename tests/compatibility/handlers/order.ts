// The recorded TypeScript workflow. `order.py` behaves the same.

import { database } from "@shardloom/guest/sql";
import { type Step, Workflow } from "@shardloom/guest/workflow";

/** Long enough for the recorder to pause the workload first. */
const DELAY = "20s";

export default class Order extends Workflow {
  private sql = database(this, ["CREATE TABLE steps(name TEXT)"]);

  async run(step: Step<{ approved: string; unsent: string }>, mode: string): Promise<string> {
    const reservation = await step.do("reserve", () => this.append("reserve"));
    if (mode === "sleep") await step.sleep("pack", DELAY);
    if (mode === "timeout") await step.waitFor("unsent", { timeout: DELAY });
    await step.do("charge", { backoff: DELAY }, () => {
      this.append("charge");
      if (mode === "retry" && step.attempt === 1) throw new Error("declined");
    });
    const approver = await step.waitFor("approved");
    const steps = await step.do("ship", () => this.append("ship"));
    return `${mode} ${reservation} ${approver} ${steps}`;
  }

  /** Logs a step, and returns all logged steps. */
  private append(name: string): string {
    this.sql.exec("INSERT INTO steps VALUES (?)", name);
    return this.sql.exec("SELECT name FROM steps ORDER BY rowid").raw<[string]>().toArray().join(",");
  }
}
