// The base class of workflows. `types.d.ts` documents its members.

import { declarationsOf, declareMethods } from "../class/decorators.js";
import { CHECK, RESERVED_PREFIX } from "../class/definition.js";
import { Durable } from "../class/durable.js";
import { millisecondsOf } from "../class/duration.js";
import { encodeArguments } from "../class/encoding.js";
import { sessionOf } from "../class/session.js";
import { validate } from "../class/validation.js";
import { erase } from "../erasure.js";
import { Conflict, Invalid, NotFound } from "../failure.js";
import { crypto } from "../web/crypto.js";
import { errorText } from "./errors.js";
import * as journal from "./journal.js";
import { PENDING_SIGNALS_MAX, SETTINGS, SIGNAL_BYTES_MAX, encodeValue } from "./limits.js";
import { checkedName } from "./options.js";
import { Turn } from "./turn.js";

export { StepError } from "./errors.js";

/** @typedef {import("../class/types.js").StandardSchema} Schema */
/** @typedef {{ name: string, input?: Schema[], signals?: Record<string, Schema>, retention?: unknown }} Statics */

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
const retentionOf = ({ name, retention }) => (retention === undefined ? undefined : millisecondsOf(retention, `${name}.retention`));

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
    if (settings?.resident) throw new TypeError(`${name} cannot be resident, because every turn must replay run on a new object: remove resident from its settings`);
    if (input !== undefined && !(Array.isArray(input) && input.every(isSchema))) throw new TypeError(`${name}.input must be an array with one schema for each argument of start, such as [z.string()]`);
    if (signals !== undefined && (Array.isArray(signals) || !Object.values(signals).every(isSchema))) {
      throw new TypeError(`${name}.signals must map each signal's name to a schema, such as { approved: z.boolean() }`);
    }
    retentionOf(this);
  }

  #isInTurn = false;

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
        run = { id: crypto.randomUUID(), status: "running", startedAt: now, updatedAt: now };
        journal.writeInput(json);
        journal.writeRun(run);
        journal.scheduleTurn(now);
      } else if (canonical(journal.readInput()) !== canonical(copy)) {
        throw new Conflict(`${JSON.stringify(this.key)} already has a run with other input: use another key, or erase the object first`);
      } else {
        journal.restoreTimer(run);
      }
      return journal.statusOf(run);
    });
  }

  /**
   * @param {unknown} given
   * @param {unknown} [value]
   */
  signal(given, value = true) {
    this.#beforeChange("signal");
    const name = checkedName(given, "signal");
    const { signals } = this.#statics;
    if (signals !== undefined && !Object.hasOwn(signals, name)) throw new Invalid(`there is no signal "${name}". The signals are: ${Object.keys(signals).join(", ")}`);
    const schema = signals?.[name];
    return validated(`the signal "${name}"`, schema && [schema], [value], ([valid]) => {
      const json = encodeValue(valid ?? null, `the value of the signal "${name}"${schema ? ", as its schema returns it," : ""}`, SIGNAL_BYTES_MAX);
      const run = this.#existingRun();
      if (journal.isFinished(run)) return false;
      if (journal.countPendingSignals() >= PENDING_SIGNALS_MAX) throw new Conflict(`the run already has ${PENDING_SIGNALS_MAX} pending signals, which is as many as a run can take`);
      journal.expireWait(run);
      journal.appendSignal(name, json);
      // A newer version of the code may wait for another name than the journal's step does.
      if (run.status === "waiting") journal.scheduleTurn(Date.now());
      else journal.restoreTimer(run);
      return true;
    });
  }

  /** @param {unknown} [reason] */
  cancel(reason) {
    this.#beforeChange("cancel");
    const run = this.#existingRun();
    if (journal.isFinished(run)) return false;
    journal.finishRun(run, { status: "cancelled", ...(reason !== undefined && reason !== null && { error: errorText(reason) }) }, retentionOf(this.#statics));
    return true;
  }

  status() {
    sessionOf(this).own();
    const run = journal.readRun();
    return run === undefined ? null : journal.statusOf(run);
  }

  $turn() {
    const session = sessionOf(this);
    if (session.own().from !== `timer ${journal.PREFIX}`) throw new Invalid(`only the timer ${journal.PREFIX} can call ${journal.TURN_METHOD}`);
    const run = journal.readRun();
    const retention = retentionOf(this.#statics);
    if (run === undefined) return undefined;
    if (journal.isFinished(run)) return retention === undefined ? undefined : erase();
    this.#isInTurn = true;
    return new Turn(session, run).execute((...values) => Object(this).run(...values), retention);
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
  [journal.TURN_METHOD]: { kind: "internal" },
});
