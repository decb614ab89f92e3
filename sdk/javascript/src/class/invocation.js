// A request to a class, with the node's headers parsed.

import { Invalid } from "../failure.js";

export const PROMOTED_HEADER = "shardloom-promoted";
/** The calls that share an object on a promoted instance. They run none of the workflow's own methods but `run`. */
const TURN_METHODS = ["$turn", "$compensate", "$reply"];

export class Invocation {
  /** The value of `shardloom-from`, or empty for a client's call. */
  from = "";
  /** @type {string | undefined} */
  caller;
  /** @type {string | undefined} The value of `shardloom-socket`. */
  hook;
  /** The value of `shardloom-params`. */
  search = "";
  isQuery = false;
  /** Whether the call uses the object that the instance has kept, and keeps it again. */
  isResident = false;
  /** Whether the node keeps this instance for a workflow's run. Only its turns share an object. */
  isPromoted = false;
  /** Whether the reply asks the node to promote this instance. */
  wantsPromotion = false;
  /** Whether the node restores the instance's memory if the call fails. */
  hasCheckpoint = false;
  /** Whether the method is unknown or `authorize` has denied the caller, so that no method has run. */
  isRejected = false;
  isInterruptCheck = false;
  /** Whether the body is a binary WebSocket message. */
  isBinary = false;
  /** @type {"failed" | "rejected" | "stalled" | undefined} The value of `shardloom-outcome` in the reply. */
  outcome;

  /** @param {import("shardloom:shard/handler@0.1.0").Request} request */
  constructor(request) {
    this.request = request;
    const { headers } = request;
    // An iterator would cost more than the rest of the loop.
    for (let index = 0; index < headers.length; index++) {
      const header = /** @type {[string, string]} */ (headers[index]);
      const name = header[0];
      if (!name.startsWith("shardloom-")) continue;
      if (name === "shardloom-from") this.from = header[1];
      else if (name === "shardloom-caller") this.caller = header[1];
      else if (name === "shardloom-query") this.isQuery = header[1] === "true";
      else if (name === "shardloom-params") this.search = header[1];
      else if (name === "shardloom-socket") this.hook = header[1];
      else if (name === "shardloom-frame") this.isBinary = header[1] === "binary";
      else if (name === "shardloom-resident") this.isResident = header[1] === "true";
      else if (name === "shardloom-checkpoint") this.hasCheckpoint = header[1] === "true";
      else if (name === "shardloom-interrupt") this.isInterruptCheck = header[1] === "check";
      else if (name === PROMOTED_HEADER) this.isPromoted = true;
    }
    if (this.isPromoted) this.isResident = TURN_METHODS.includes(request.method);
  }

  /** @param {string} name */
  header(name) {
    const lower = name.toLowerCase();
    return this.request.headers.find(([other]) => other === lower)?.[1];
  }

  /**
   * Returns the subprotocol to select for a WebSocket.
   *
   * @param {readonly string[] | undefined} supported Undefined for any.
   */
  protocol(supported) {
    const lines = this.request.headers.filter(([name]) => name === "sec-websocket-protocol");
    const offered = lines.flatMap(([, line]) => line.split(",")).map((name) => name.trim()).filter(Boolean);
    if (supported !== undefined) return offered.find((name) => supported.includes(name));
    return offered.includes("shardloom") ? "shardloom" : offered[0];
  }

  /** The URL parameters of a socket or subscription. The first one with a name wins. */
  get params() {
    /** @type {Record<string, string>} */
    const params = Object.create(null);
    for (const pair of this.search.split("&")) {
      const [name = "", ...value] = pair.replaceAll("+", " ").split("=");
      try {
        if (pair !== "") params[decodeURIComponent(name)] ??= decodeURIComponent(value.join("="));
      } catch {
        throw new Invalid("the URL parameters must be percent-encoded UTF-8");
      }
    }
    return params;
  }
}
