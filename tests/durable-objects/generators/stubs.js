// Generates a program over IDs and stubs, which `programs/generated/stubs.js` runs in the Worker and in objects.

import { ValueGenerator } from "./values.js";

const NAMESPACES = ["Left", "Right"];
const NAMES = ["", "a", "A", "a/b", " é😀%2F", "a\0b", "0".repeat(64), "long ".repeat(60)];
const MEMBERS = ["log", "constant", "failing", "inherited", "field", "arrow", "absent", "ctx", "env", "alarm", "webSocketMessage"];
const PROPERTIES = ["a", "b", "length", "code", "message", "size"];
const HEADERS = [[], [["a", "1"], ["A", "2"]], [["set-cookie", "b=2"], ["set-cookie", "a=1"]]];
/** The number of objects that a call can pass through. */
const DEPTH_MAX = 3;

class Generator extends ValueGenerator {
  /** The name is prefixed with the depth, because a call back to a waiting object fails. */
  #address() {
    return { namespace: this.pick(NAMESPACES), name: this.pick(NAMES), route: this.pick(["getByName", "get", "exports", "unique", "uniqueText"]) };
  }

  #id() {
    const spelling = this.pick(["same", "same", "upper", "short", "long", "mistyped", "notHex"]);
    return ["id", this.#address(), this.#address(), this.pick(NAMESPACES), spelling];
  }

  #argument = () => {
    if (!this.oneIn(8)) return this.value();
    const [headers, body] = [this.pick(HEADERS), this.pick([null, "", "é"])];
    return this.either(
      () => ["headers", headers],
      () => ["request", "https://object/a?b#c", { method: "PUT", headers, body, redirect: this.pick(["follow", "manual"]) }],
      () => ["response", body, { headers, ...this.someFields(2, { status: 404, statusText: "Custom" }) }],
    );
  };

  #thrown() {
    const recipe = this.oneIn(5) ? this.value() : this.error();
    // workerd cuts the message off at a NUL.
    return recipe[0] === "json" && `${recipe[1]}`.includes("\0") ? ["json", "text"] : recipe;
  }

  #call = () => this.either(
    () => ["method", "record", this.several(3, this.#argument)],
    () => ["method", "echo", [this.#argument()]],
    () => ["method", this.pick(["create", "createLater"]), [["json", this.#argument()]]],
    () => ["method", this.pick(["raise", "raiseLater"]), [["json", this.#thrown()]]],
    () => ["method", "increment", []],
    () => ["method", "identify", []],
    () => ["method", this.pick(MEMBERS), []],
    () => ["property", this.pick(MEMBERS.filter((member) => member !== "inherited"))],
    () => ["mutation", this.value()],
    () => ["pipeline", ["object", [["a", this.value()], ["b", this.value()]]], [this.pick(["a", "b"]), ...this.several(1, () => this.pick(PROPERTIES))]],
  );

  #fetch = () => this.either(
    () => ["fetch", this.pick(["record", "record", "nothing"]), this.pick([undefined, "body"])],
    () => ["fetch", "raise", JSON.stringify(this.error())],
  );

  #operation(depth) {
    const awaited = () => ["call", this.oneIn(6) ? this.#fetch() : this.#call(), this.pick(["await", "await", "then", "twice", "finally", "all"])];
    return this.either(
      () => this.#id(),
      () => ["select", this.#address()],
      awaited,
      awaited,
      awaited,
      // workerd does not order a fetch and an RPC.
      () => ["burst", this.several(5, this.oneIn(4) ? this.#fetch : this.#call), this.pick(["forward", "backward"])],
      () => (depth < DEPTH_MAX ? ["nested", this.pick(["rpc", "fetch"]), this.program(depth + 1)] : awaited()),
    );
  }

  program(depth) {
    return [["select", this.#address()], ...this.several(depth === 1 ? 14 : 5, () => this.#operation(depth)), ["call", ["property", "log"], "await"]];
  }
}

export const generateStubProgram = (seed) => new Generator(seed).program(1);
