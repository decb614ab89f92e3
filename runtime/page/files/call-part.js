// Calling a method of an object.

import { Failure, send } from "./api.js";
import { cluster } from "./cluster.js";
import { commandLine } from "./command-line.js";
import { command } from "./doing.js";
import { beginning, fill, make, say } from "./dom.js";
import { saveInputs } from "./saved-inputs.js";
import { callTarget, latency, quoted, segment } from "./words.js";

/** A reply that is longer is cut here: it is to be looked at. */
const SHOWN_MAX = 20_000;
/** The command names a file in place of a longer body: it would be laid out again with each letter. */
const TYPED_MAX = 2_000;
/** `authorization` has the token of who has signed in. The node gives the workload this one in its place. */
const CALLER_HEADER = "shardloom-caller-authorization";

/**
 * @param {string} name
 * @param {string} key
 * @param {() => void} after is told when it was called
 */
export function callPart(name, key, after) {
  const method = make("input", {
    id: "method",
    autocomplete: "off",
    spellcheck: "false",
    autocapitalize: "off",
    input: describe,
  });
  const body = make("textarea", { id: "body", rows: 2, spellcheck: "false", input: describe });
  saveInputs(`${name}/${key}`, method, body);
  const button = make("button", { type: "submit", class: "do" }, "Call");
  const same = make("div");
  const outcome = make("p", { class: "result", role: "status" });
  const reply = make("pre", { hidden: true, tabindex: "0", "aria-label": "Reply" });
  const rest = make("div");
  const { http, callers } = cluster.workloads?.find((workload) => workload.name === name) ?? {};
  // Workloads that ask for a token of the cluster take that of who has signed in.
  const issuer = callers?.match(/^jwt:([^#]*)/)?.[1];
  const token = make("input", {
    id: "caller",
    // It is no password field: a password manager would put the cluster's token there.
    autocomplete: "off",
    spellcheck: "false",
    autocapitalize: "off",
    // Whatever a header can hold.
    pattern: "[ -~]+",
    input: describe,
  });
  const asks = make("label", { for: "caller" }, `Caller token${issuer ? ` (issued by ${issuer})` : ""}`);
  const caller = make("div", { class: "stack", hidden: !issuer }, asks, token);

  function describe() {
    // What begins like this would name a file, or standard input.
    const isLong = body.value.length > TYPED_MAX;
    const isSpecial = !isLong && (body.value.startsWith("@") || body.value === "-");
    /** @type {Record<string, string>} */
    const options = {};
    if (method.value) options.method = method.value;
    if (body.value) options.body = isSpecial ? "-" : isLong ? "@FILE" : body.value;
    if (issuer || token.value) options["token-file"] = "TOKEN_FILE";
    const before = isSpecial ? `printf %s ${quoted(body.value)} | ` : "";
    fill(same, command(before + commandLine("call", [name, key], options)));
  }

  /** @param {SubmitEvent} event */
  async function call(event) {
    event.preventDefault();
    button.disabled = true;
    outcome.classList.remove("bad");
    say(outcome, "Calling…");
    fill(rest);
    const shown = token.value.trim().replace(/^bearer +/i, "");
    const started = performance.now();
    try {
      const target = callTarget(name, key);
      const response = await send("POST", target.path, {
        query: { ...target.query, method: method.value || undefined },
        text: body.value,
        headers: shown ? { [CALLER_HEADER]: `Bearer ${shown}` } : {},
        isCall: true,
      });
      const whole = await response.blob();
      const text = beginning(await whole.text(), SHOWN_MAX, "reply", whole);
      const by = cluster.nameOf(response.headers.get("shardloom-node"));
      say(
        outcome,
        `Version ${response.headers.get("shardloom-workload-version")} replied from ${by} in ${latency(performance.now() - started)}.`,
      );
      reply.hidden = false;
      say(reply, text.shown || "(empty reply)");
      fill(rest, text.rest);
    } catch (error) {
      outcome.classList.add("bad");
      // A canary, or a version of a moment ago, may ask for what this one does not.
      if (error instanceof Failure && error.code === "unauthenticated") caller.hidden = false;
      const isUndone = error instanceof Failure && error.executed !== "unknown";
      const why = beginning(error instanceof Error ? error.message : String(error), SHOWN_MAX, "error.txt");
      say(outcome, `${why.shown}${isUndone ? " (nothing was changed)" : " (the call may have executed)"}`);
      fill(rest, why.rest);
      reply.hidden = true;
    } finally {
      button.disabled = false;
      after();
    }
  }

  describe();
  const title = make("h2", {}, "Call object");
  if (http)
    return make(
      "section",
      { class: "card" },
      title,
      make(
        "p",
        {},
        `${name} is an HTTP workload. Send requests to `,
        make("code", {}, `${location.protocol}//${cluster.own?.http ?? "NODE"}/w/${segment(name)}/`),
      ),
    );
  const form = make(
    "form",
    { class: "stack", submit: call },
    make("label", { for: "method" }, "Method"),
    method,
    make("label", { for: "body" }, "Body"),
    body,
    caller,
    make("div", { class: "row" }, button, same),
  );
  return make("section", { class: "card" }, title, form, outcome, reply, rest);
}
