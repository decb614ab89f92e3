// The public types of `@shardloom/guest/workflow`.

import { type AnyDurable, Durable, type Duration, type MethodName, type StandardSchema } from "../class/types.js";

export interface StepOptions {
  /** The number of attempts after the first. The default is 5, and `Infinity` is allowed. Setting it lets the step fail instead of stalling. */
  retries?: number;
  /** The delay before the first retry, which doubles for each further one. The default is 1 second. */
  backoff?: Duration;
  /** The longest delay between attempts. The default is 5 minutes, or `backoff` if that is longer. */
  maxBackoff?: Duration;
  /** The time after which an attempt fails. The default is 10 minutes, and the maximum is 14 minutes. */
  timeout?: Duration;
}

type NotJson = Date | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | ArrayBuffer | ArrayBufferView | RegExp | bigint;

/** The parts of a type that JSON cannot hold, down to a depth of five. */
type NotJsonIn<T, Depth extends unknown[] = []> = unknown extends T
  ? never
  : T extends NotJson
    ? T
    : Depth["length"] extends 5
      ? never
      : T extends readonly (infer Item)[]
        ? NotJsonIn<Item, [...Depth, 0]>
        : T extends object
          ? { [Name in keyof T]-?: NotJsonIn<T[Name], [...Depth, 0]> }[keyof T]
          : never;

/** Selects a body whose result is known not to be JSON. */
type NotJsonBody<Result> = (() => Result) & ([NotJsonIn<Awaited<Result>>] extends [never] ? never : unknown);

/** The result of such a body. Its `then` has no callback, so `await` does not compile. */
interface TheResultOfAStepMustBeJson {
  then(): never;
}

/** Another object's methods as steps. */
export type CallStub<T extends AnyDurable> = {
  [Name in MethodName<T>]: T[Name] extends (...args: infer Args) => infer Result ? (...args: Args) => Promise<Awaited<Result>> : never;
};

/** The first parameter of `run`. `Signals` maps the names of signals to their values. */
export interface Step<Signals extends object = Record<string, unknown>> {
  /** @deprecated The result must be JSON. Convert a Date, Map, Set, BigInt or bytes. */
  do<Result>(name: string, body: NotJsonBody<Result>): TheResultOfAStepMustBeJson;
  /** @deprecated The result must be JSON. */
  do<Result>(name: string, options: StepOptions, body: NotJsonBody<Result>): TheResultOfAStepMustBeJson;
  /**
   * Runs `body` until it succeeds, and stores its result, which must be JSON. The result and the body's writes commit
   * exactly once. Throws a `StepError` if the body throws a `Failure` or has no retries left.
   */
  do<Result>(name: string, body: () => Result): Promise<Awaited<Result>>;
  do<Result>(name: string, options: StepOptions, body: () => Result): Promise<Awaited<Result>>;
  /** Registers a step that runs if the run fails or is cancelled. Call it before the step that it undoes. They run in reverse. */
  compensate(name: string, body: () => unknown): void;
  compensate(name: string, options: StepOptions, body: () => unknown): void;
  /** Calls another object exactly once: `await step.call<Stock>("reserve", "stock", item).reserve(2)`. The default timeout is 10 minutes. */
  call<Other extends AnyDurable>(name: string, workload: string, key: string, options?: { timeout?: Duration }): CallStub<Other>;
  /** Guards a change to the steps. Returns false in a run that had passed this point before the change. */
  patched(id: string): boolean;
  /** Pauses the run for a duration, or until a date. */
  sleep(name: string, duration: Duration | Date): Promise<void>;
  /** Returns the value of the oldest signal with this name, and waits for one if there is none. */
  waitFor<Name extends keyof Signals & string>(name: Name, options?: { timeout?: never }): Promise<Signals[Name]>;
  /** Returns undefined if no signal arrives within the timeout. */
  waitFor<Name extends keyof Signals & string>(name: Name, options: { timeout?: Duration | Date | undefined }): Promise<Signals[Name] | undefined>;
  /** An idempotency key for the running step's requests. It is the same in all attempts, and unique to the step. */
  readonly key: string;
  /** The number of the running attempt, from 1. An attempt that a failover aborts is repeated with the same number. */
  readonly attempt: number;
}

/** The reason why a run cannot continue until it is resumed. */
export interface Stall {
  code: "bug" | "mistake" | "diverged" | "retries" | "host" | "timeout" | "compensation";
  message: string;
}

/** A step in the journal. Times are Unix milliseconds. */
export interface StepStatus {
  index: number;
  name: string;
  /** The number of earlier steps with the same name. */
  count: number;
  kind: "do" | "sleep" | "wait" | "call" | "compensation" | "patch";
  status: "running" | "retrying" | "sleeping" | "waiting" | "completed" | "failed" | "cancelled";
  attempts: number;
  startedAt: number;
  finishedAt?: number;
  /** The time of the next attempt, the end of a sleep, or the timeout of a wait. */
  wakeAt?: number;
  /** The error of the last attempt. */
  error?: string;
  timedOut?: boolean;
  /** The number of attempts that were not counted, because the node had no free connection. */
  deferrals?: number;
  /** The `code` and `cause` of a failed step's `StepError`. */
  code?: StepError["code"];
  cause?: { name: string; message: string; code?: string };
  /** True if the run has continued without reaching this step again. */
  skipped?: boolean;
  stall?: Stall;
  /** The object of a `call`. */
  target?: { workload: string; key: string };
}

/** The data of the event `status`. Times are Unix milliseconds. */
export interface RunSummary<Result = unknown> {
  id: string;
  status: "running" | "sleeping" | "waiting" | "completed" | "failed" | "cancelled";
  startedAt: number;
  updatedAt: number;
  /** The current step of an unfinished run. */
  step?: StepStatus;
  result?: Result;
  /** The error of a failed run, or the reason for a cancellation. */
  error?: string;
  stall?: Stall;
  /** True while a failed or cancelled run has compensations left. */
  compensating?: boolean;
  /** The version of the workload that the run last ran on, not counting compensations. */
  version?: number;
}

export interface RunStatus<Result = unknown> extends RunSummary<Result> {
  steps: StepStatus[];
  /** True if the run cannot continue, because it has a `stall`, or its timer is a dead letter or was deleted. */
  stalled?: boolean;
  /** True if the run's timer is a dead letter. */
  deadLetter?: boolean;
}

/** A step has failed permanently. Unless `run` catches it, the run fails. */
export class StepError extends Error {
  private constructor();
  /** The step's name. */
  readonly step: string;
  /** The error of the last attempt, as text. */
  readonly reason: string;
  /** The kind of `Failure` that the body threw, or `retries` if it had none left. */
  readonly code: "invalid" | "not-found" | "conflict" | "failed" | "retries";
  /** An error with the `name`, `message` and `code` of the last attempt's. */
  readonly cause?: Error & { code?: string };
}

type InputOf<Run> = Run extends (step: never, ...input: infer Input) => unknown ? Input : never;
type ResultOf<Run> = Run extends (...args: never) => infer Result ? Awaited<Result> : never;
type SignalsOfStep<First> = First extends Step<infer Signals> ? Signals : object;
type SignalsOf<Run> = Run extends (step: infer First, ...input: never) => unknown ? SignalsOfStep<First> : never;
/** The value can be omitted if its default, `true`, has the right type. */
type SignalArguments<Signals> = {
  [Name in keyof Signals & string]: true extends Signals[Name] ? [name: Name] | [name: Name, value: Signals[Name]] : [name: Name, value: Signals[Name]];
}[keyof Signals & string];

/** The base class of workflows. Each key has one run. `Events` maps the names of the class's own events to their data. */
export abstract class Workflow<Events extends object = object> extends Durable<Events & { status: RunSummary }, "run"> {
  /** Validates the arguments of `start`, with one schema for each. */
  static input?: readonly StandardSchema[];
  /** Validates signals, with one schema for each name. Other names are then rejected. */
  static signals?: Readonly<Record<string, StandardSchema>>;
  /** The time after which a finished run's object is erased. By default, it is kept. */
  static retention?: Duration;
  /** The time for which signals are kept before `start`. By default, they are rejected. */
  static earlySignals?: Duration;

  /** The workflow's code. It is replayed in every turn, so do all reads, writes and requests inside `step.do`. */
  abstract run(step: never, ...input: never[]): unknown;

  // Inside a class, `this["run"]` is not resolved, so the first overloads infer the types from the receiver. Stubs use the last.

  /** Starts the run. Does nothing if it has started with equal input, and fails with a conflict for other input. */
  start<Input extends unknown[]>(this: { run(step: never, ...input: Input): void }, ...input: NoInfer<Input>): RunStatus<ResultOf<this["run"]>>;
  start(...input: InputOf<this["run"]>): RunStatus<ResultOf<this["run"]>>;
  /** Stores a signal until `step.waitFor` takes it. The default value is `true`. Returns false if the run has finished. */
  signal<First>(this: { run(step: First, ...input: never): void }, ...signal: NoInfer<SignalArguments<SignalsOfStep<First>>>): boolean;
  signal(...signal: SignalArguments<SignalsOf<this["run"]>>): boolean;
  /** Ends the run, interrupts its running step, and starts its compensations. Returns false if the run has already finished. */
  cancel(reason?: string): boolean;
  /** Returns null before `start`. Subscribers get the event `status` after each change, and the class's own events. */
  status(): RunStatus<ResultOf<this["run"]>> | null;
}

export {};
