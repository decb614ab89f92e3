// Stands in for a mail server. It does not deduplicate, so a message that was sent twice would show.

import { Durable, internal, query } from "@shardloom/guest";

export interface Email {
  subject: string;
  body: string;
}

export default class Mailbox extends Durable {
  @internal deliver(email: Email) {
    this.state.set("emails", [...this.list(), email]);
  }

  @query list() {
    return this.state.get<Email[]>("emails") ?? [];
  }
}
