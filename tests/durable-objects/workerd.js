// Runs a Wrangler project on workerd, on loopback and without outbound network access.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { builtinModules, createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { build } from "esbuild";

import { readWranglerFile } from "../../sdk/javascript/bin/wrangler/config-file.js";
import { Endpoint } from "./endpoint.js";

const BINARY = createRequire(import.meta.url)("workerd").default;
const quoted = JSON.stringify;

function configurationOf({ compatibility_date: date, compatibility_flags: flags = [], durable_objects: { bindings }, vars = {} }) {
  const classes = [...new Set(bindings.map((binding) => binding.class_name))];
  const environment = [
    ...bindings.map((binding) => `(name = "${binding.name}", durableObjectNamespace = "${binding.class_name}")`),
    ...Object.entries(vars).map(([name, value]) => `(name = "${name}", json = ${quoted(quoted(value))})`),
  ];
  return `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
      # cloudflare:email loads this module, which Wrangler would provide.
      extensions = [(modules = [(name = "cloudflare-internal:email", internal = true, esModule = "export default {};")])],
      services = [
        (name = "nowhere", network = (allow = [])),
        (name = "disk", disk = (path = "data", writable = true)),
        (name = "main", worker = (
          modules = [(name = "worker.js", esModule = embed "worker.js")],
          compatibilityDate = "${date}",
          compatibilityFlags = ${quoted(flags)},
          globalOutbound = "nowhere",
          bindings = [${environment}],
          durableObjectNamespaces = [${classes.map((name) => `(className = "${name}", uniqueKey = "${name}", enableSql = true)`)}],
          durableObjectStorage = (localDisk = "disk"),
        )),
      ],
    );`;
}

/** @param {string} project The directory of a Wrangler file. */
export async function startWorkerd(project) {
  const config = readWranglerFile(project).values;
  const directory = mkdtempSync(join(tmpdir(), "shardloom-workerd-"));
  mkdirSync(join(directory, "data"));
  writeFileSync(join(directory, "config.capnp"), configurationOf(config));
  const hasNode = config.compatibility_flags?.includes("nodejs_compat");
  await build({
    entryPoints: [join(project, config.main)],
    outfile: join(directory, "worker.js"),
    bundle: true,
    format: "esm",
    target: "es2022",
    keepNames: true,
    conditions: ["workerd", "worker"],
    external: ["cloudflare:*", "node:*", ...builtinModules],
    loader: { ".html": "text", ".sql": "text" },
    banner: { js: hasNode ? 'const require = (await import("node:module")).createRequire("/");' : "" },
  });

  const child = spawn(BINARY, ["serve", "config.capnp", "--control-fd=3"], { cwd: directory, stdio: ["ignore", "ignore", "pipe", "pipe"] });
  let log = "";
  child.stderr.on("data", (part) => (log += part));
  const exited = once(child, "close").then(() => rmSync(directory, { recursive: true }));
  const listening = await Promise.race([once(child.stdio[3], "data"), exited]);
  if (listening === undefined) throw new Error(`workerd did not start: ${log}`);
  return {
    pid: child.pid,
    endpoint: new Endpoint(`127.0.0.1:${JSON.parse(listening[0]).port}`, `${config.name}.localhost`),
    async stop() {
      child.kill("SIGKILL");
      await exited;
    },
  };
}
