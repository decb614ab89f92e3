// How pages follow an object. Its feed tells nothing that a GET of the same address does not.

import * as feed from "@shardloom/guest/feed";
import { type Json, Response } from "@shardloom/guest/http";

const TOPIC = "changed";

/** The answer to a GET. Whoever gets it may follow, so check who asks before. */
export function followed(state: Json): Response {
  return Response.json(state, { headers: { "shardloom-feed": TOPIC } });
}

/** Tells those who follow this object, once the request is committed. */
export function tell(changed: Json): void {
  feed.publish(TOPIC, JSON.stringify(changed));
}
