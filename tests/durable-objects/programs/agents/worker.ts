// An agent with synchronized state, callable methods and a schedule.

import { Agent, callable, routeAgentRequest } from "agents";

export class CounterAgent extends Agent {
  initialState = { count: 0, reminders: [] };

  @callable() add(amount: number) {
    if (amount < 0) throw new RangeError("the amount is negative");
    this.setState({ ...this.state, count: this.state.count + amount });
    return this.state.count;
  }

  @callable() async remindIn(seconds: number, text: string) {
    return (await this.schedule(seconds, "remind", text)).type;
  }

  remind(text: string) {
    this.setState({ ...this.state, reminders: [...this.state.reminders, text] });
  }

  async onRequest(request: Request) {
    if (request.method === "DELETE") return this.destroy().then(() => new Response("destroyed"));
    return Response.json({ state: this.state, schedules: this.getSchedules().length });
  }
}

export default {
  fetch: (request: Request, env: object) => routeAgentRequest(request, env),
};
