// An operator's commands and the dashboard's requests for a whole workload, and deploys of a site.

import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { repeat, repeatConcurrently, send } from "./http.js";

const OBJECTS = 1000;
const DASHBOARD_PATHS = ["status", "shards", "traffic", "load", "workloads"];

/** Deploys a workload with the name `key`, and writes 1 KB to each of its objects. Returns the job that does. */
async function populate({ cli, component, origin, key, scale, cleanup }) {
  await cli("deploy", component, "--name", key, "--callers", "open");
  cleanup.defer(() => cli("undeploy", key, "--delete-state", "--yes"));
  const body = () => JSON.stringify([randomBytes(500).toString("hex")]);
  const write = () => repeatConcurrently(OBJECTS * scale, (index) => send(`${origin}/v1/call/${key}/o${index}?method=put`, { method: "POST" }, body()));
  await write();
  return write;
}

/** @returns {import("./main.js").Case} */
function onObjects(name, prepare) {
  return {
    name: `${name} (1,000 objects)`,
    baseline: "one write each",
    async prepare(context) {
      const theirs = await populate(context);
      return { theirs, ours: await prepare(context) };
    },
  };
}

/** The sites share one project, so that its packages are installed once. */
let siteProject;

/** Returns text that compresses about as well as a script. */
const scriptOf = (bytes) => randomBytes(bytes / 16).toString("hex").replace(/.{4}/g, "const v$& = get(this.items, 0);\n");

/** @returns {import("./main.js").Case} */
function siteDeploy(name, filesOf) {
  return {
    name,
    baseline: "tar -czf",
    async prepare({ node, path, key, scale, cli, run, cleanup }) {
      const project = (siteProject ??= await node.createProject("site", "javascript", "http"));
      const write = (file, contents) => writeFileSync(join(project, file), contents);
      mkdirSync(join(project, "public"));
      cleanup.defer(() => rmSync(join(project, "public"), { recursive: true }));
      for (const [index, contents] of filesOf(scale).entries()) write(`public/${index}.js`, contents);
      write("handler.js", "export default { fetch: () => new Response(null, { status: 404 }) };");
      write("shardloom.toml", `name = "${key}"\nlanguage = "javascript"\ndeploy.key_from = "none"\ngateway.assets = "public"`);
      await cli("deploy", project);
      write("public/0.js", "edited");
      return { ours: () => cli("deploy", project), theirs: () => run("tar", "-czf", path("site.tgz"), "-C", project, "public") };
    },
  };
}

export const cases = [
  onObjects("CLI: objects --sizes", ({ cli, key }) => () => cli("objects", key, "--sizes")),
  onObjects("CLI: backup", ({ cli, path }) => () => cli("backup", path("backup"))),
  onObjects("CLI: restore", async ({ cli, key, path }) => {
    await cli("backup", path("backup"));
    return () => cli("restore", path("backup"), "--workload", key, "--yes");
  }),
  onObjects("CLI: reshard", async ({ cli, key }) => {
    await cli("pool", "create", key, "--shards", "16", "--replicas", "1");
    return () => cli("reshard", key, "--pool", key);
  }),
  onObjects("Dashboard: 50 refreshes", ({ origin, key, token }) => {
    const paths = [...DASHBOARD_PATHS, `workloads/${key}/objects?limit=100`];
    const headers = { authorization: `Bearer ${token}` };
    return () => repeat(50, () => Promise.all(paths.map((path) => send(`${origin}/v1/${path}`, { headers }))));
  }),
  siteDeploy("CLI: deploy a site after one edit (2.5 MB)", (scale) => Array.from({ length: 20 }, () => scriptOf(120_000 * scale))),
  siteDeploy("CLI: deploy a site after one edit (1,000 files)", (scale) => Array.from({ length: 1000 * scale }, () => scriptOf(1600))),
];
