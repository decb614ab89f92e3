// A resident class. Its top-level code needs the deployment, so the build must find its settings without running all of it.

import { call, config, Conflict, Durable, internal, query, type Socket } from "@shardloom/guest";
import { discard } from "@shardloom/guest/transaction";

const unit = config("UNIT")!.toUpperCase();
const keysSeen = new Set<string>();

export default class Cache extends Durable {
  static settings = { resident: true };

  private store = this.state;
  private total = this.store.get<number>("total") ?? 0;
  private calls = 0;
  private members = new Map<Socket, number>();

  @call add(amount: number, outcome?: "reject" | "trap" | "discard" | "erase") {
    keysSeen.add(this.key);
    this.store.set("total", (this.total += amount));
    if (outcome === "reject") throw new Conflict("rejected on purpose");
    if (outcome === "trap") throw new Error("trapped on purpose");
    if (outcome === "discard") discard();
    if (outcome === "erase") this.erase();
    return { total: this.total, calls: ++this.calls };
  }

  @query view() {
    return { total: this.total, calls: this.calls, unit };
  }

  @call keysSeen() {
    return [...keysSeen];
  }

  @call plan() {
    this.timer("tick", 0).tick();
  }

  @internal private tick() {
    this.add(100);
  }

  onMessage(socket: Socket) {
    this.members.set(socket, (this.members.get(socket) ?? 0) + 1);
    return this.members.get(socket);
  }
}
