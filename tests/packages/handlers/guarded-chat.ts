// The example's chat, with callers that it rejects.

import { call, Invalid, query, type Socket } from "@shardloom/guest";

import Chat from "../../../examples/agent/chat/handler.ts";

export default class GuardedChat extends Chat {
  authorize(_: string, { params }: { params: Record<string, string> }) {
    return !this.state.has(`banned/${params.name}`);
  }

  @call ban(name: string) {
    this.state.set(`banned/${name}`, true);
  }

  @query({ events: "*" }) everything() {
    return null;
  }

  onConnect(socket?: Socket) {
    if (socket?.params.name === "rejected") throw new Invalid("rejected");
    return super.onConnect();
  }
}
