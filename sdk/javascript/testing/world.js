// The host's interfaces for tests of handlers without a cluster. The state is kept by `shardloom test-host`, by the rules of a
// cluster and what the project's shardloom.toml says.

import { randomFillSync } from "node:crypto";
import { setImmediate as nextTask } from "node:timers/promises";

import { decode, encode } from "#engine";

import { bytesOf } from "../src/bytes.js";
import { beginCall } from "../src/call.js";
import { millisecondsOf } from "../src/class/duration.js";
import { context } from "../src/context.js";
import { isFetchExport } from "../src/entry/exported.js";
import { handlerOf as fetchHandlerOf } from "../src/entry/fetch-exported.js";
import { headerPairs } from "../src/header-pairs.js";
import { RequestQueue } from "../src/request-queue.js";
import { ROLLBACK_HEADER } from "../src/http-error.js";
import { wellFormed, wrapHandler, wrapResource } from "./well-formed.js";
import { Application } from "./application.js";
import { Bucket, CLOSED } from "./buckets.js";
import { ClassHost, QUERY_HEADER } from "./class-host.js";
import { Clock } from "./clock.js";
import { current, enter, within } from "./current.js";
import { asGuest } from "./guest.js";
import { Hosts } from "./hosts.js";
import { invokeMock } from "./inner-calls.js";
import { Fields, Request, incoming, outgoing } from "./http.js";
import { testObject } from "./object.js";
import { Declined, ask, rows, text } from "./pipe.js";
import { projectStreams, testDirectory } from "./project.js";
import { Attempts, Workloads, answerOf, failureOf } from "./questions.js";
import { forgetHostMigrations, runForTest } from "./sql.js";
import { drive } from "./steps.js";

/** Calls that one `deliver` makes: handlers may answer each other without end, and a test should not. */
const CALLS_MAX = 100_000;
/** Timers that are read at once. */
const PAGE_TIMERS = 1000;
/** What a handler throws to refuse a call has one of these tags. */
const REFUSALS = ["invalid", "not-found", "conflict", "failed"];

for (const resource of [Bucket, Fields, Request]) wrapResource(resource);

class World {
  /** `member` makes it the host of one workload of an application. */
  constructor(member) {
    this.member = member;
    within(this, () => this.reset());
    this.store = {
      get: (key) => ask("get", null, key)[0],
      set: (key, value) => void this.write("set", null, key, value),
      delete: (key) => void change("delete", null, key),
      scan: (start, end, limit) => rows(2, "scan", start, end, limit),
    };
    this.ranges = {
      scan: (bucket, start, end, limit, reverse) => {
        if (this.underWay?.isClosed) throw Object.assign(new Error(CLOSED), { payload: CLOSED });
        return rows(2, "scan-range", bucket, start, end, limit, String(reverse));
      },
    };
    this.timing = {
      set: (name, { tag, val }, method, body) => this.writeTimer("set-timer", name, tag, BigInt(val), method, body),
      repeat: (name, { every, first, zone }, method, body) => this.writeTimer("repeat-timer", name, every, first, zone, method, body),
      cancel: (name) => text(change("cancel-timer", name)[0]) === "true",
      list: (after, limit) => timers(null, after, limit, null),
    };
    this.posting = {
      send: (workload, key, method, body) => {
        const isOwn = (workload ?? this.place.workload) === this.place.workload;
        if (!isOwn) this.checkGrant("call", workload, "send messages to");
        this.write("send", workload, key, method, body);
        if (isOwn) this.callers.set(key, this.underWay.fire);
      },
    };
    this.expiring = { set: (bucket, key, value, after) => void this.write("set-for", bucket, key, value, BigInt(after)) };
    const droppingInstance = (word) => () => {
      change(word);
      if (this.underWay) this.underWay.dropsInstance = true;
    };
    this.erasing = { erase: droppingInstance("erase") };
    this.transaction = { discard: droppingInstance("discard") };
    this.sockets = {
      send: (id, { tag, val }) => void change("socket-send", id, tag, val),
      broadcast: ({ tag, val }, except) => void change("socket-broadcast", tag, val, ...except),
      close: (id, code, reason) => void change("socket-close", id, code, reason),
      attach: (id, data) => void change("socket-attach", id, data),
      attachment: (id) => ask("socket-attachment", id)[0] ?? null,
      list: (after, limit) => rows(2, "sockets", after, limit).map(([id, attachment]) => ({ id: text(id), attachment })),
    };
    this.ephemeralFrames = {
      send: (id, { tag, val }) => void change("socket-hint", id, tag, val),
      broadcast: ({ tag, val }, except) => void change("socket-hint", null, tag, val, ...except),
    };
    this.asking = { ask: (workload, key, method, body) => this.answerTo(workload, key, method, body) };
    const publishing = (suffix) => ({
      publish: (topic, data) => void change(`publish${suffix}`, topic, data),
      hint: (topic, data) => {
        if (this.underWay) this.underWay.heardBefore ??= this.hear().length;
        change(`hint${suffix}`, topic, data);
      },
    });
    this.telling = { ...publishing(""), recheck: (topic) => void change("recheck", topic) };
    this.tellingBytes = publishing("-binary");
    this.waiting = { waitFor: (nanoseconds) => this.underWay.clock.waitFor(nanoseconds) };
    this.info = { current: () => ({ ...this.place }) };
    this.location = {
      current: () => {
        const { pool = null, zone, labels } = this.placement;
        return { pool, zone, labels: Object.keys(labels).sort().map((name) => [name, labels[name]]) };
      },
    };
    this.logging = {
      log: (level, context, message) => {
        this.logged.push({ level, context, message });
        if (level === "error") member?.application.failures.addLogged(this, this.underWay?.key ?? "", message);
      },
    };
    this.keyvalue = {
      open: (name) => new Bucket(name, () => this.full, () => this.underWay?.isClosed),
      increment: (bucket, key, delta) => bucket.increment(key, delta),
    };
    const grants = () => (this.underWay.isAsked ? [] : this.grants);
    this.client = {
      send: (request) => this.hosts.send(request, this.underWay.clock, grants()),
      invoke: (workload, key, method, subject, { kind, headers }, body) => {
        return invokeMock({ workload, key, method, body, subject, isQuery: kind === "query", headers }, this.workloads, grants());
      },
    };
    // What follows is for the test to see.
    this.ending = { exit: () => {} };
    this.random = {
      getRandomBytes: (length) => {
        const fresh = () => randomFillSync(new Uint8Array(length));
        return this.underWay?.attempts?.draw(length, fresh).slice() ?? fresh();
      },
    };
    this.settings = {
      get: (key) => {
        if (this.unreadable) throw failing({ tag: "io", val: this.unreadable });
        return this.config[key] ?? null;
      },
      getAll: () => Object.entries(this.config),
    };
  }

  /** Forgets everything. */
  reset() {
    const [workload, ...config] = ask("reset").map(text);
    forgetHostMigrations();
    this.config = Object.fromEntries(config.flatMap((name, at) => (at % 2 === 0 ? [[name, config[at + 1]]] : [])));
    /** The handlers that have set timers, by key and sender, and that have sent messages, by the key that they are for. */
    this.callers = new Map();
    this.underWay = undefined;
    this.queue = { last: Promise.resolve(), length: 0 };
    this.full = false;
    this.grants = undefined;
    this.unreadable = undefined;
    this.logged = [];
    this.classes = new ClassHost(this);
    this.workloads = this.member?.application.workloads ?? new Workloads();
    this.hosts = this.member?.application.hosts ?? new Hosts(this.workloads);
    /** What followers were told, and the test has not read. */
    this.heard = [];
    this.place = { shard: 7, shardCount: 1024, epoch: 3, node: "00000000000000aa", workload, version: 1 };
    this.placement = { pool: "default", zone: "", labels: {} };
  }

  /** The values that the last call has seen: each with its `bucket`, if it is in one, its `key` and its `value`. */
  values() {
    return rows(3, "values").map(([bucket, key, value]) => ({ bucket: bucket ? text(bucket) : undefined, key: text(key), value }));
  }

  /** A copy of those outside of buckets, by key. Each character of a key stands for a byte. */
  get rows() {
    const own = rows(3, "values").filter(([bucket]) => !bucket);
    return new Map(own.map(([, key, value]) => [Buffer.from(key).toString("latin1"), value]));
  }

  /** In its `rows`, a copy of those in buckets, by bucket and key. */
  get buckets() {
    const found = new Map();
    for (const { bucket, key, value } of this.values()) {
      if (bucket !== undefined) found.set(bucket, (found.get(bucket) ?? new Map()).set(key, value));
    }
    return { rows: found };
  }

  /** Runs a statement on an object's database, as a call of its own. */
  sql(key, statement, ...parameters) {
    this.begin("begin", key, "");
    return runForTest(statement, parameters);
  }

  /** Loads a gateway and its classes, each with a host of its own. */
  async application(options = {}) {
    return (await Application.load((member) => new World(member), options)).publicInterface();
  }

  /** Returns a stub for one object of a class. */
  object(Class, key, options = {}) {
    return testObject(this, Class, key, options);
  }

  /** Makes one call as the host does: all of its writes are kept, or none. */
  call(handler, key, method = "", body = "", headers = []) {
    return this.start(handler, "begin", { key, method, headers, body: typeof body === "string" ? encode(body) : body });
  }

  /** Puts a question, as a client's GET does. */
  ask(handler, key, method = "", headers = []) {
    return this.start(handler, "question", { key, method, headers: [...headerPairs(headers), QUERY_HEADER], body: new Uint8Array() });
  }

  /** Calls a shard handler. The result is a promise if the handler returns one, or if an earlier call is still running. */
  start(handler, word, { headers, ...rest }) {
    const request = wellFormed({ ...rest, headers: headerPairs(headers).map(([name, value]) => [name.toLowerCase(), value]) });
    const work = () => {
      const begin = () => this.begin(word, request.key, request.method);
      begin();
      return drive(this.handle(handler, { begin }, request));
    };
    if (this.queue.length > 0) return this.inTurn(work);
    const reply = work();
    return reply instanceof Promise ? this.inTurn(() => reply) : reply;
  }

  /** Has a component of wasi:http answer one request as the host does: a response of 5xx takes back what was written. */
  request(exported, method, target, { body = "", headers = [], scheme = "http", key = keyOf(target), question = false, stream = projectStreams(testDirectory()) } = {}) {
    const request = { method, target, headers: headerPairs(headers), body, scheme };
    return this.inTurn(() => this.respond(exported, request, { key, question, stream }));
  }

  /** Runs a request whose turn has come. */
  respond(exported, request, { key = "", question = false, stream = false } = {}) {
    const handler = isFetchExport(exported) ? fetchHandlerOf({ default: exported }) : exported;
    const begin = () => this.begin(question ? "question" : "begin", key, request.method);
    begin();
    return drive(this.answer(handler, { key, keptBelow: 500, begin, stream }, request));
  }

  /** Lets time pass, and makes the calls of the timers that become due meanwhile, in their order. */
  advance(duration) {
    const milliseconds = typeof duration === "string" ? millisecondsOf(duration, "the argument of world.advance") : duration;
    return this.inTurn(async () => {
      const [until, ended] = [BigInt(this.now() + Math.round(milliseconds)), []];
      for (let call; (call = this.beginStored("next-timer", until)); ) {
        ended.push(await this.callers.get(`${call.key}\0${call.from}`)(call));
        await this.classes.settle();
      }
      return ended;
    });
  }

  /** Makes the calls of the messages for this workload, and of those that these send to it, in their order. */
  deliver() {
    return this.inTurn(async () => {
      const ended = [];
      ask("try-messages-again");
      for (let call; (call = this.beginStored("next-message")); ) {
        if (ended.length === CALLS_MAX) {
          ask("end", "raised");
          throw new Error(`messages are still pending after ${CALLS_MAX} calls: ${call.method} for ${call.key} is next`);
        }
        ended.push(await this.callers.get(call.key)(call));
        await this.classes.settle();
      }
      return ended;
    });
  }

  /** The messages that were sent and not yet carried out, in order. */
  messages() {
    const shown = ([workload, key, method, body]) => ({ workload: text(workload), key: text(key), method: text(method), body });
    return rows(5, "messages").map(shown);
  }

  /** Says what another host answers to `fetch`, from here on. */
  answers(url, answer = {}) {
    this.hosts.answers(url, answer);
  }

  /** The requests that other hosts have got, in order. */
  fetched() {
    return this.hosts.fetched.slice();
  }

  /** Says what an object of another workload answers to a method, from here on. */
  answersOf(workload, key, method, answer) {
    this.workloads.answers(workload, key, method, answer);
  }

  /** Sets the keys that a gateway's `listKeys` finds in another workload. */
  keysOf(workload, keys) {
    this.workloads.setKeys(workload, keys);
  }

  /** The questions that other workloads have got, in order. */
  asked() {
    return this.workloads.asked.slice();
  }

  /** What followers were told since the test has last looked, in order. */
  told() {
    return this.hear().splice(0);
  }

  /** What the clock shows. */
  now() {
    return Number(text(ask("now")[0]));
  }

  /** The timers that a key has, by name. */
  timers(key) {
    const found = [];
    for (let page; (page = timers(key, found.at(-1)?.name, PAGE_TIMERS, undefined)).length > 0; ) found.push(...page);
    return found;
  }

  /** Begins a call, under the name that the workload has by now. */
  begin(word, ...values) {
    ask("name", this.place.workload);
    return ask(word, ...values);
  }

  /** The same for that of a timer or a message, if there is one. */
  beginStored(word, ...values) {
    const [key, method, body, from] = this.begin(word, ...values);
    return key && { key: text(key), method: text(method), body, from: text(from), begin: () => this.begin(word, ...values) };
  }

  /** Runs a call that has begun, in as many attempts as its queries need. `call.begin` begins it again. */
  *repeat(call, attempt, query) {
    for (const attempts = new Attempts(); ; call.begin()) {
      const lists = [this.logged, this.hosts.fetched, this.workloads.asked].map((list) => [list, list.length]);
      const underWay = { isAsked: call.isAsked, attempts, clock: new Clock() };
      try {
        const result = yield* attempts.make(attempt(underWay));
        if (!attempts.wanted) return result;
      } catch (error) {
        if (!attempts.wanted) throw error;
      }
      // Abandoned code may still log.
      yield nextTask();
      for (const [list, length] of lists) list.length = length;
      if (underWay.heardBefore !== undefined) this.hear().length = underWay.heardBefore;
      const question = attempts.wanted;
      const { receiver } = question;
      const leave = enter(receiver ?? this);
      const inner = { begin: () => (receiver ?? this).begin(receiver ? "object-question" : "question", question.key, question.method), isAsked: true };
      let answer;
      try {
        inner.begin();
        answer = answerOf(yield* (receiver ? receiver.handle(receiver.classes, inner, callOf(question)) : query(inner, question)));
      } catch (error) {
        answer = (receiver ?? this).declined(question, error);
      } finally {
        leave();
      }
      attempts.learn(question, answer);
    }
  }

  /** Runs a call of a shard handler. */
  handle(handler, call, request) {
    const query = (inner, question) => this.handle(handler, inner, callOf(question));
    return this.repeat(call, (underWay) => this.attemptCall(handler, request, underWay), query);
  }

  *attemptCall(handler, request, underWay) {
    const fire = async (call) => {
      try {
        return await drive(this.handle(handler, call, callOf(call)));
      } catch (error) {
        if (!isRefusal(error)) throw error;
        return error;
      }
    };
    const answer = (question) => this.answerInline(handler, question, underWay);
    const end = this.run(Object.assign(underWay, { key: request.key, fire, answer }));
    // A synchronous call cannot wait for the callbacks' microtasks. Node.js keeps their context by itself.
    context.runOverdue?.();
    const call = inContext(beginCall);
    let how = "raised";
    try {
      let reply = inContext(() => wrapHandler(handler).handle(request), { call });
      if (reply instanceof Promise || call.freshTimeouts?.size || RequestQueue.of(call).unanswered.size > 0) {
        reply = yield Promise.race([call.until(reply), underWay.clock.expiry]);
        if (call.isStrict) yield Promise.race([inContext(() => call.until(call.finish()), { call }), underWay.clock.expiry]);
      }
      this.hosts.expectAllAnswered();
      how = "done";
      return { ...reply, text: decode(reply.body) };
    } catch (error) {
      // In an application, the attempt counts, so that a timer or message is retried as on a node.
      how = isRefusal(error) ? "refused" : this.member ? "failed" : "raised";
      throw error;
    } finally {
      call.end();
      end(underWay.attempts.wanted ? "raised" : how);
    }
  }

  /** Answers a shard handler's query to its own workload. If the answer is asynchronous, the outermost call starts again. */
  answerInline(handler, question, { attempts }) {
    if (attempts.wanted || attempts.knows(question)) {
      ask("end", "raised");
      return attempts.answerTo(question);
    }
    const steps = this.attemptCall(handler, callOf(question), { isAsked: true, attempts, clock: new Clock() });
    try {
      const { done, value } = steps.next();
      if (done && !attempts.wanted) return answerOf(value);
      if (!done) value.catch(() => {});
      steps.return();
    } catch (error) {
      if (!attempts.wanted) return this.declined(question, error);
    }
    return attempts.answerTo(question);
  }

  /** Returns the answer to a query whose handler has thrown. */
  declined(question, error) {
    if (isRefusal(error)) return { error: "declined", words: error.val };
    this.member?.application.failures.add(this, callOf(question), error);
    return failureOf(error);
  }

  /** Answers a query to another workload: with its class if it is part of the application, and otherwise with a mock. */
  answerOfOther({ workload, ...query }) {
    const { world: receiver, sender } = this.member?.application.route(workload) ?? {};
    if (receiver === undefined) return this.workloads.answerTo({ workload, ...query });
    const { underWay } = this;
    const question = { ...query, receiver, from: `question ${sender} ${encodeURIComponent(underWay.key)}` };
    return within(receiver, () => {
      receiver.begin("object-question", query.key, query.method);
      return receiver.answerInline(receiver.classes, question, underWay);
    });
  }

  /** Runs a request of an HTTP component. Its writes are kept if the status is below `call.keptBelow`. */
  answer(handler, call, request) {
    const query = (inner, question) => this.answer(handler, { ...inner, key: question.key, keptBelow: 500 }, requestOf("GET", question));
    return this.repeat(call, (underWay) => this.attemptRequest(handler, call, request, underWay), query);
  }

  *attemptRequest(handler, { key, keptBelow, stream }, { body, ...head }, underWay) {
    const fire = (call) => drive(this.answer(handler, { ...call, keptBelow: 400 }, requestOf("POST", call)));
    const answer = (question) => {
      ask("end", "raised");
      return underWay.attempts.answerTo(question);
    };
    const end = this.run(Object.assign(underWay, { key, fire, answer }));
    let how = "raised";
    try {
      const responding = inContext(() => handler.handle(incoming({ authority: "localhost", ...head, body: bytesOf(body) })));
      let isRolledBack = false;
      const endOf = ({ status }) => (status < keptBelow && !isRolledBack ? "done" : status < 500 ? "refused" : "failed");
      const receive = (started) => {
        isRolledBack = started.headers.copyAll().some(([name]) => name === ROLLBACK_HEADER);
        // The transaction of a streamed response ends here, whatever becomes of the body.
        if (stream) [underWay.isClosed, how] = [true, endOf(started)];
        return outgoing(started);
      };
      const response = yield Promise.race([responding.then(receive), underWay.clock.expiry]);
      // The host waits for the component's tasks.
      yield Promise.race([responding.then(({ tasksEnded }) => tasksEnded), underWay.clock.expiry]);
      yield nextTask();
      this.hosts.expectAllAnswered();
      how = endOf(response);
      return { ...response, headers: response.headers.filter(([name]) => name !== ROLLBACK_HEADER), text: decode(response.body) };
    } finally {
      // A gateway's calls run even if it no longer waits for them.
      if (underWay.innerCalls) yield underWay.innerCalls;
      end(underWay.attempts.wanted ? "raised" : how);
    }
  }

  /** Has a handler run: `fire` carries out its timers and messages, and `answer` its questions. Gives what ends its call. */
  run(underWay) {
    const asking = this.underWay;
    this.underWay = underWay;
    const start = this.now();
    let bringBack = asGuest(start, underWay.clock);
    underWay.suspend = () => {
      bringBack();
      return () => void (bringBack = asGuest(start, underWay.clock));
    };
    return (how) => {
      bringBack();
      this.underWay = asking;
      const unanswered = asking ? undefined : this.workloads.takeUnanswered();
      ask("end", unanswered ? "raised" : how);
      if (unanswered) throw unanswered;
      if (how === "done") underWay.onCommit?.();
    };
  }

  /** Has a question of the handler answered: by that handler, or for another workload as the test has said. */
  answerTo(workload, key, method, body) {
    if ((workload ?? this.place.workload) !== this.place.workload) this.checkGrant("ask", workload, "query");
    const [from] = change("ask", workload, key, method, body);
    const answer = from ? this.underWay.answer({ key, method, body, from: text(from) }) : this.answerOfOther({ workload, key, method, body });
    if (answer.error) throw failing({ tag: answer.error, val: answer.words });
    return Uint8Array.from(answer);
  }

  /** Adds what followers were told meanwhile to `heard`, and gives that. */
  hear() {
    for (const [key, kind, topic, data] of rows(4, "told")) {
      const bytes = data ?? new Uint8Array();
      const payload = text(kind).startsWith("binary-") ? { data: Buffer.from(bytes).toString("base64"), bytes } : { data: text(bytes) };
      if (text(kind) === "recheck" && text(topic) === "*") this.classes.rechecks.add(text(key));
      this.heard.push({ key: text(key), kind: text(kind), topic: text(topic), ...payload });
      for (const feed of this.classes.feeds) feed.hear(this.heard.at(-1));
    }
    return this.heard;
  }

  write(word, ...values) {
    if (this.full) throw failing({ tag: "quota-exceeded" });
    return change(word, ...values);
  }

  /** Sets a timer, whose calls go to the handler that runs. */
  writeTimer(word, name, ...values) {
    this.write(word, name, ...values);
    this.callers.set(`${this.underWay.key}\0timer ${name}`, this.underWay.fire);
  }

  checkGrant(kind, workload, what) {
    if (this.grants?.includes(`${kind}:${workload}`) ?? true) return;
    const words = `${this.place.workload} is not allowed to ${what} ${JSON.stringify(workload)}: deploy it with --grant ${kind}:${workload}`;
    throw failing({ tag: "refused", val: words });
  }

  /** One after another, however many are asked for at once: timers and messages go by the key of the call under way. */
  inTurn(work) {
    if (this.member) return this.member.application.inTurn(this, work);
    const { queue } = this;
    queue.length++;
    const done = queue.last.then(work).finally(() => queue.length--);
    queue.last = done.catch(() => {});
    return done;
  }
}

/** Asks for a change, which the host may refuse. */
function change(word, ...values) {
  if (current.world.underWay?.isClosed && word !== "ask") {
    throw failing(/^(publish|hint|recheck)/.test(word) ? { tag: "refused", val: CLOSED } : { tag: "closed" });
  }
  try {
    return ask(word, ...values);
  } catch (error) {
    throw error instanceof Declined ? failing({ tag: error.tag, val: error.message }) : error;
  }
}

/** A page of the timers of a key, or of the call under way; `none` stands where one has no date, or no interval. */
function timers(key, after, limit, none) {
  const number = (value) => (value ? Number(text(value)) : none);
  return rows(5, "timers", key, after, limit).map(([name, dueAt, every, method, body]) => {
    return { name: text(name), dueAt: number(dueAt), every: number(every), method: text(method), body };
  });
}

const isRefusal = (error) => !(error instanceof Declined) && REFUSALS.includes(error?.tag);

/** The headers of the call of a timer, a message or a handler's question. */
const headersOf = (from) => [["shardloom-from", from], ...(from.startsWith("question") ? [QUERY_HEADER] : [])];

/** The request that such a call is to a shard handler. */
const callOf = ({ key, method, body, from }) => ({ key, method, headers: headersOf(from), body });

/** Runs a function in a context, and keeps any call that it begins out of the test's own context. */
function inContext(work, frame = context.current) {
  const outer = context.current;
  context.current = frame;
  try {
    return work();
  } finally {
    context.current = outer;
  }
}

/** The request that such a call is to a component of wasi:http. */
function requestOf(verb, { method, body, from }) {
  return { method: verb, target: method.startsWith("/") ? method : `/${method}`, headers: headersOf(from), body, scheme: "http" };
}

/** The first part of a path, as `--key-from path:1` has it. */
function keyOf(target) {
  const [, part = ""] = target.split("?")[0].split("/");
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** What QuickJS throws for the error of an import's result. */
function failing(payload) {
  return Object.assign(new Error(`${payload} (see error.payload)`), { payload });
}

/** The one world of this process. */
export const world = (current.world = new World());
