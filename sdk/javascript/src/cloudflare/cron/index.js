// Adds a Worker's cron triggers to the handler of its objects.
//
// After a deploy or rollback, the node calls `start` on the scheduler's key. That key's timer then ticks every minute, and
// reads the crons of the current version. Each due run gets a key and a timer of its own, so that a slow run delays no other.
// The scheduler reaches that key under the Worker's grant, so no run starts while the Worker is undeployed.

/// <reference path="../manifest.d.ts" />

import manifest from "shardloom-cloudflare/manifest";
import * as partialCommits from "shardloom:shard/partial-commits@0.1.0";

import { decode, encode } from "#engine";

import { Invocation } from "../../class/invocation.js";
import { fail } from "../../fail.js";
import { Invalid } from "../../failure.js";
import { PLAIN_CALL, callObject } from "../../inner-call.js";
import { log } from "../../log.js";
import * as timers from "../../timers.js";
import { LATE_MS_MAX, MINUTE_MS, dueRuns } from "./due.js";
import { parseCron } from "./expression.js";
import { CRON_KEY, CRON_TIMER } from "./names.js";
import { scheduledHandlerOf } from "./scheduled.js";

/** @import { Request } from "shardloom:shard/handler@0.1.0" */
/** @import { Run } from "./due.js" */

const EVERY_MINUTE = { every: "1 minute", first: "00:00", zone: "UTC" };
const EMPTY_REPLY = { headers: [], body: new Uint8Array() };

/** @param {Uint8Array} body */
const parseBody = (body) => JSON.parse(decode(body) ?? "");

/** Returns the start of the current minute in cluster time, which only a timer reveals. `Date` has the clock of one node. */
function currentMinute() {
  timers.set("clock", { after: 0 }, "clock");
  const now = Number(timers.all().find(({ name }) => name === "clock")?.dueAt);
  timers.cancel("clock");
  return now - (now % MINUTE_MS);
}

/** @param {number} minute The last minute whose runs have been submitted. */
const tickAfter = (minute) => timers.repeat(CRON_TIMER, EVERY_MINUTE, "tick", JSON.stringify(minute));

/** @param {Run} run */
async function submit(run) {
  const key = `${CRON_KEY}/${new Date(run.scheduledTime).toISOString().slice(0, 16)}/${run.cron}`;
  try {
    // A key can call no other method of its own workload, apart from `fetch`.
    await callObject({ workload: manifest.workload, key, method: "rpc", subject: "", options: PLAIN_CALL, body: JSON.stringify(run) });
  } catch (error) {
    const { payload } = Object(error);
    if (!(payload?.body instanceof Uint8Array)) throw error;
    const { code, detail } = parseBody(payload.body);
    if (code !== "forbidden") throw new Error(`the cron "${run.cron}" could not start (${code}): ${detail}`, { cause: error });
    log.info?.(`the cron "${run.cron}" was skipped, because the Worker is undeployed or no longer uses ${manifest.workload}`);
  }
}

/**
 * @param {{ handle(request: Request): unknown }} objects
 * @param {unknown} worker The Worker's default export.
 */
export function withCrons(objects, worker) {
  const runHandler = scheduledHandlerOf(worker);
  const crons = new Map(manifest.crons?.map((cron) => [cron, parseCron(cron)]));

  /**
   * The node retries a tick that fails, so a run can be submitted several times.
   *
   * @param {number} previous
   */
  async function tick(previous) {
    const current = currentMinute();
    await Promise.all(dueRuns(crons, previous, current).map(submit));
    tickAfter(current);
  }

  /** @param {Run} run */
  async function execute(run) {
    // This timer remains for as long as the run can be submitted again. Committing it keeps the node from retrying the run.
    timers.set(CRON_TIMER, { after: LATE_MS_MAX + MINUTE_MS }, "forget");
    partialCommits.commit();
    const errors = crons.has(run.cron) ? await runHandler(run) : [];
    if (errors.length === 0) return EMPTY_REPLY;
    const reason = `scheduled() threw ${errors[0] instanceof Error ? String(errors[0]) : "a value that is not an Error"}`;
    // As for an alarm, this outcome records a failed attempt, and leaves the timer as the call has set it.
    return { headers: [["shardloom-outcome", "retrying"]], body: encode(reason) };
  }

  /** @param {Request} request */
  async function dispatch(request) {
    const { key, method, body } = request;
    if (new Invocation(request).from === `timer ${CRON_TIMER}`) {
      if (method === "run") return execute(parseBody(body));
      if (method === "tick") await tick(parseBody(body));
    } else if (key === CRON_KEY && method === "start") {
      if (timers.all().length === 0) tickAfter(currentMinute());
    } else if (key !== CRON_KEY && method === "rpc") {
      if (timers.all().length === 0) timers.set(CRON_TIMER, { after: 0 }, "run", body);
    } else {
      throw new Invalid(`${key} is reserved for cron triggers, and has no method ${JSON.stringify(method)}`);
    }
    return EMPTY_REPLY;
  }

  /** @param {Request} request */
  const handle = (request) => (request.key.startsWith(CRON_KEY) ? dispatch(request).catch(fail) : objects.handle(request));
  return { handle };
}
