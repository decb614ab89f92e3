// `socket.hint` and `sockets.hint`.

/// <reference path="../world.d.ts" />

import * as host from "shardloom:shard/ephemeral-frames@0.1.0";

import { written } from "../write.js";
import { frameContent } from "./encoding.js";

/**
 * @param {unknown} data
 * @param {{ id: string } | { except: string[] }} recipients
 */
export function sendEphemeralFrame(data, recipients) {
  const content = frameContent(data);
  /** @type {import("shardloom:shard/sockets@0.1.0").Frame} */
  const frame = typeof content === "string" ? { tag: "text", val: content } : { tag: "binary", val: content };
  written(() => ("id" in recipients ? host.send(recipients.id, frame) : host.broadcast(frame, recipients.except)), "sockets can be used");
}
