// The base class of workflows. `types.d.ts` documents its members.

import { declarationsOf, declareMethods } from "../class/decorators.js";
import { CHECK, RESERVED_PREFIX } from "../class/definition.js";
import { Durable } from "../class/durable.js";
import { millisecondsOf } from "../class/duration.js";
import { checkSignal, encodeArguments } from "../class/encoding.js";
import { sessionOf } from "../class/session.js";
import { REPLY_METHOD } from "../class/step-call.js";
import { validate } from "../class/validation.js";
import { erase } from "../erasure.js";
import { Conflict, Invalid, NotFound } from "../failure.js";
import { place } from "../place.js";
import { crypto } from "../web/crypto.js";
import { receiveReply } from "./calls.js";
import { errorText } from "./errors.js";
import * as journal from "./journal.js";
import { PENDING_SIGNALS_MAX, SETTINGS, SIGNAL_BYTES_MAX, encodeValue } from "./limits.js";
import { checkedName } from "./options.js";
import { Replay } from "./replay.js";
import { resume } from "./resume.js";
import * as pendingSignals from "./signals.js";
import { stepApi } from "./step.js";
import { Turn } from "./turn.js";

export { StepError } from "./errors.js";

/** @typedef {import("../class/types.js").StandardSchema} Schema */
/** @typedef {{ name: string, input?: Schema[], signals?: Record<string, Schema>, retention?: unknown, earlySignals?: unknown }} Statics */

/**
 * Returns JSON in which equal values have equal text.
 *
 * @param {unknown} value
 */
function canonical(value) {
  const sorted = (/** @type {object} */ object) => Object.fromEntries(Object.entries(object).sort(([one], [other]) => (one < other ? -1 : 1)));
  return JSON.stringify(value, (_, part) => (typeof part === "object" && part !== null && !Array.isArray(part) ? sorted(part) : part));
}

/**
 * Validates values if there are schemas, and passes them on. Stays synchronous unless a schema is not.
 *
 * @template T
 * @param {string} subject
 * @param {Schema[] | undefined} schemas
 * @param {unknown[]} values
 * @param {(values: unknown[]) => T} next
 */
function validated(subject, schemas, values, next) {
  const valid = schemas === undefined ? values : validate(subject, schemas, values);
  return valid instanceof Promise ? valid.then(next) : next(valid);
}

/** @param {Statics} Class */
const retentionOf = ({ name, retention }) => (retention === undefined ? Infinity : millisecondsOf(retention, `${name}.retention`));

/** @param {Statics} Class */
const earlySignalsOf = ({ name, earlySignals = 0 }) => millisecondsOf(earlySignals, `${name}.earlySignals`);

/** @param {unknown} value */
const isSchema = (value) => typeof Object(value)["~standard"]?.validate === "function";

export class Workflow extends Durable {
  static settings = SETTINGS;
  static [RESERVED_PREFIX] = journal.PREFIX;

  static [CHECK]() {
    const { name, input, signals, settings, prototype } = Object(this);
    if (typeof prototype.run !== "function") throw new TypeError(`${name} extends Workflow, but has no method run: add async run(step, ...input) { ... }`);
    if (declarationsOf(this).has("run")) throw new TypeError(`${name}.run must not have a decorator: clients call start, which runs it`);
    if (/Generator/.test(prototype.run[Symbol.toStringTag])) throw new TypeError(`${name}.run is a generator: make it an async method, and await each step`);
    if (settings?.background) throw new TypeError(`${name} is a workflow, whose work must be in steps: remove background from its settings, and use step.sleep`);
    if (input !== undefined && !(Array.isArray(input) && input.every(isSchema))) throw new TypeError(`${name}.input must be an array with one schema for each argument of start, such as [z.string()]`);
    if (signals !== undefined && (Array.isArray(signals) || !Object.values(signals).every(isSchema))) {
      throw new TypeError(`${name}.signals must map each signal's name to a schema, such as { approved: z.boolean() }`);
    }
    retentionOf(this);
    earlySignalsOf(this);
  }

  #isInTurn = false;
  /** @type {Replay | undefined} A resident or promoted object continues it in the next turn. */
  #replay;

  /** @returns {Statics} */
  get #statics() {
    return this.constructor;
  }

  /** @param {unknown[]} input */
  start(...input) {
    this.#beforeChange("start");
    return validated("start", this.#statics.input, input, (values) => {
      const copy = JSON.parse(encodeArguments(values, this.#statics.input ? "start, as its schemas return them," : "start"));
      const json = encodeValue(copy, "the input of start");
      let run = journal.readRun();
      if (run === undefined) {
        const now = Date.now();
        run = { id: crypto.randomUUID(), status: "running", startedAt: now, updatedAt: now, version: place().version };
        journal.writeInput(json);
        journal.writeRun(run);
        journal.scheduleTurn(run, now);
      } else if (canonical(journal.readInput()) !== canonical(copy)) {
        throw new Conflict(`${JSON.stringify(this.key)} already has a run with other input: use another key, or erase the object first`);
      } else {
        journal.restoreTimer(run);
      }
      return journal.statusOf(run);
    });
  }

  /** @param {unknown[]} values */
  signal(...values) {
    this.#beforeChange("signal");
    checkSignal("signal", values);
    const [given, value = true] = values;
    const name = checkedName(given, "signal");
    const { signals } = this.#statics;
    if (signals !== undefined && !Object.hasOwn(signals, name)) throw new Invalid(`there is no signal "${name}". The signals are: ${Object.keys(signals).join(", ")}`);
    const schema = signals?.[name];
    return validated(`the signal "${name}"`, schema && [schema], [value], ([valid]) => {
      const json = encodeValue(valid ?? null, `the value of the signal "${name}"${schema ? ", as its schema returns it," : ""}`, SIGNAL_BYTES_MAX);
      const early = earlySignalsOf(this.#statics);
      const run = early > 0 ? journal.readRun() : this.#existingRun();
      if (run !== undefined && journal.isFinished(run)) return false;
      if (pendingSignals.count() >= PENDING_SIGNALS_MAX) throw new Conflict(`the run already has ${PENDING_SIGNALS_MAX} pending signals, which is as many as a run can take`);
      if (run !== undefined && journal.expireWaits(run)) this.#dropReplay();
      pendingSignals.append(name, json);
      if (run === undefined) journal.scheduleTurn(run, Date.now() + early);
      // A newer version of the code may wait for another name than the journal's step does.
      else if (run.status === "waiting" || run.pending !== undefined) journal.scheduleTurn(run, Date.now());
      else journal.restoreTimer(run);
      return true;
    });
  }

  /** @param {unknown} [reason] */
  cancel(reason) {
    this.#beforeChange("cancel");
    const run = this.#existingRun();
    if (journal.isFinished(run)) return false;
    this.#dropReplay();
    journal.finishRun(run, { status: "cancelled", ...(reason !== undefined && reason !== null && { error: errorText(reason) }) }, retentionOf(this.#statics));
    return true;
  }

  status() {
    sessionOf(this).own();
    const run = journal.readRun();
    return run === undefined ? null : journal.statusOf(run);
  }

  /** @param {unknown} [options] */
  $resume(options) {
    this.#beforeChange("$resume");
    this.#dropReplay();
    return resume(this.#existingRun(), Object(options).skipUnreached === true);
  }

  /**
   * @param {unknown} ticket
   * @param {unknown} outcome
   */
  $reply(ticket, outcome) {
    const run = journal.readRun();
    const reply = run && receiveReply(run, this.sender, ticket, Object(outcome));
    if (reply !== undefined && !(reply.isOnlyChange && this.#replay?.finishCall(reply.step))) this.#dropReplay();
  }

  /** An older SDK lacks this method, and so cannot mistake a run that has compensations left for a finished one. */
  $compensate() {
    return this.$turn();
  }

  $turn() {
    const session = sessionOf(this);
    if (session.own().from !== `timer ${journal.PREFIX}`) throw new Invalid(`only the timer ${journal.PREFIX} can call ${journal.TURN_METHOD}`);
    const run = journal.readRun();
    const retention = retentionOf(this.#statics);
    if (run === undefined) return pendingSignals.clear();
    // A deploy may have extended the retention since the timer was set.
    if (!journal.isActive(run)) return Date.now() < run.updatedAt + retention ? journal.scheduleTurn(run, run.updatedAt + retention) : erase();
    const isNew = this.#replay === undefined;
    const replay = (this.#replay ??= new Replay(session.storedSteps));
    const turn = new Turn(session, run, replay);
    this.#isInTurn = true;
    if (isNew) replay.start(() => Object(this).run(stepApi(replay, run.id), ...journal.readInput()));
    return turn.execute(retention).finally(() => (this.#isInTurn = false));
  }

  /** Makes the next turn replay `run` on a new object, because the journal has changed outside a turn. */
  #dropReplay() {
    Object.assign(sessionOf(this), { isStale: true, storedSteps: undefined });
  }

  /** @param {string} method */
  #beforeChange(method) {
    if (this.#isInTurn) throw new Error(`run cannot call this.${method}(): return or throw to end the run, or send a message with this.send(key).${method}()`);
    sessionOf(this).beforeWrite("state");
  }

  #existingRun() {
    const run = journal.readRun();
    if (run === undefined) throw new NotFound(`${JSON.stringify(this.key)} has no run: call start first`);
    return run;
  }
}

declareMethods(Workflow, {
  start: { kind: "call" },
  signal: { kind: "call" },
  cancel: { kind: "call", interrupts: true },
  status: { kind: "query", events: "*" },
  $resume: { kind: "call", authorizedAs: ["start", "cancel"] },
  [journal.TURN_METHOD]: { kind: "internal" },
  [journal.COMPENSATE_METHOD]: { kind: "internal" },
  [REPLY_METHOD]: { kind: "internal" },
});
