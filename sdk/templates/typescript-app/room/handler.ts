// A chat room. Each key is a room, to which the gateway forwards the WebSockets of logged-in users.

import { Durable, Failed, internal, Invalid, query, type Socket } from "@shardloom/guest";

/** The number of lines that a newcomer gets. Older lines stay in the state. */
const HISTORY_LINES = 100;
/** The close code after which the client does not reconnect. */
const POLICY_VIOLATION = 1008;

/** A client's message. The client chooses a random ID, and repeats it when it retries. */
export interface Post {
  id: string;
  text: string;
}

export interface Line extends Post {
  user: string;
}

/** A message to a client. */
export interface Update {
  /** The socket's user. Only the first message has it, along with the history. */
  welcome?: string;
  lines?: Line[];
  /** The ID of a retried post that the room already has. */
  stored?: string;
}

interface Member {
  user: string;
  session: string;
}

export default class Room extends Durable {
  // The result is the socket's first message.
  onConnect(socket: Socket<Member>): Update {
    const user = this.caller?.match(/^gateway:[^/]+\/(.+)$/)?.[1];
    const { session } = socket.params;
    if (!user || !session || this.state.has(`ended/${session}`)) throw new Failed("Log in first.");
    socket.data = { user, session };
    return { welcome: user, lines: this.history() };
  }

  onMessage(socket: Socket<Member>, data: string | Uint8Array): Update | undefined {
    const line: Line = { ...parsePost(data), user: socket.data.user };
    const receipt = `posted/${line.user}/${line.id}`;
    if (this.state.has(receipt)) return { stored: line.id };
    this.state.set(receipt, true);
    const count = (this.state.get<number>("count") ?? 0) + 1;
    this.state.set("count", count);
    this.state.set(`line/${String(count).padStart(12, "0")}`, line);
    this.sockets.broadcast({ lines: [line] } satisfies Update);
    return undefined;
  }

  @query history(): Line[] {
    const newest = this.state.list<Line>({ prefix: "line/", reverse: true, limit: HISTORY_LINES });
    return newest.map(([, line]) => line).reverse();
  }

  /** The gateway checks a socket only when it opens, so the account sends this message when a session ends. */
  @internal closeSession(session: string): void {
    // Rejects a socket that has passed the gateway, but has not connected yet.
    this.state.set(`ended/${session}`, true, { ttl: "1h" });
    for (const socket of this.sockets.list<Member>()) {
      if (socket.data.session === session) socket.close(POLICY_VIOLATION, "You are logged out.");
    }
  }
}

function parsePost(data: string | Uint8Array): Post {
  let id: unknown, text: unknown;
  try {
    ({ id, text } = JSON.parse(String(data)));
  } catch {
    throw new Invalid("A message must be a JSON object.");
  }
  if (typeof id !== "string" || !/^[\w-]{1,64}$/.test(id)) throw new Invalid("A message needs an ID.");
  if (typeof text !== "string" || text.length > 1000) throw new Invalid("A message must be text of at most 1,000 characters.");
  return { id, text };
}
