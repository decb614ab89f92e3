// The time from saving a class until `shardloom dev --watch` serves it, beside a build alone.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { BINARY, until } from "../../../page/nodes.js";
import { send } from "./http.js";

const PORT = 23580;
const PATIENCE = { timeoutMs: 300_000, pollMs: 100 };

/** Each returns a file's name, and a class with many methods whose query `version` returns a number. */
const SOURCES = {
  typescript: (names, version) => ["handler.ts", `import { call, Durable, query } from "@shardloom/guest";
export default class Saved extends Durable {
  @query version() { return ${version}; }
${names.map((name) => `  @call ${name}(value: number) { this.state.set("${name}", value); }`).join("\n")}
}`],
  python: (names, version) => ["handler.py", `from shardloom_guest import Durable, call, query
class Saved(Durable):
    @query
    def version(self) -> int: return ${version}
${names.map((name) => `    @call\n    def ${name}(self, value: int) -> None: self.state.set("${name}", value)`).join("\n")}
`],
};

/** @type {import("./main.js").Case[]} */
export const cases = Object.entries(SOURCES).map(([language, sourceOf]) => ({
  name: `dev: save a ${language} class (20 methods)`,
  baseline: "shardloom build",
  async prepare({ node, scale, run, cleanup }) {
    const project = await node.createProject("saved", language, "counter");
    const names = Array.from({ length: 20 * scale }, (_, index) => `set${index}`);
    const url = `http://127.0.0.1:${PORT}/v1/call/saved/key?method=version`;
    const save = (version) => {
      const [file, source] = sourceOf(names, version);
      writeFileSync(join(project, file), source);
    };
    const isLive = (version) => until(`version ${version}`, async () => (await send(url)) === `${version}`, PATIENCE);
    save(1);
    const dev = spawn(BINARY, ["dev", "--http-port", `${PORT}`, "--watch", project], { stdio: "ignore" });
    const exit = once(dev, "exit");
    cleanup.defer(() => {
      dev.kill();
      return exit;
    });
    await isLive(1);
    return {
      server: dev.pid,
      ours() {
        save(2);
        return isLive(2);
      },
      theirs: () => run(BINARY, "build", project),
    };
  },
}));
