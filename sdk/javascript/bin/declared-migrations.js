// Finds a handler's SQL migrations for the custom section `shardloom-migrations`.

import { migrationList } from "../src/sql/migrations.js";
import { constantValues } from "./constants.js";
import { References } from "./references.js";

/** @typedef {import("acorn").AnyNode} Node */

const UNKNOWN = "the SQL migrations cannot be checked before a deploy";

/**
 * Returns the migrations argument of every call of `database` that has one.
 *
 * @param {References} references
 * @param {number} moduleStart
 * @returns {Node[]}
 */
function migrationArguments(references, moduleStart) {
  // esbuild appends a number if another module has the same name.
  const [name = ""] = [...references.declarations].find(([name, { start }]) => start > moduleStart && /^database\d*$/.test(name)) ?? [];
  return references.to(name).flatMap((use) => {
    const call = references.callOf(use);
    if (call?.type !== "CallExpression") throw new Error("database is called indirectly");
    const argument = call.arguments[1] ?? call.arguments[0];
    return argument === undefined || argument.type === "ThisExpression" ? [] : [argument];
  });
}

/**
 * Returns the handler's only list of migrations, or a note if that is unknown, or neither if it has no migrations.
 *
 * @param {string} script An unminified bundle.
 * @param {string} sqlModule The path of `src/sql/index.js` in the comment with which esbuild starts that module.
 * @returns {{ migrations?: import("../src/sql/migrations.js").Migration[], note?: string }}
 */
export function declaredMigrations(script, sqlModule) {
  let lists;
  try {
    const references = new References(script);
    const expressions = migrationArguments(references, script.lastIndexOf(`// ${sqlModule}\n`));
    lists = constantValues(references, expressions).map(migrationList);
  } catch {
    return { note: `${UNKNOWN}: call database() with a literal, or with a top-level constant that no other code uses` };
  }
  const [migrations, ...others] = lists.filter((list) => list.length > 0);
  if (migrations === undefined) return {};
  const isUnique = others.every((list) => JSON.stringify(list) === JSON.stringify(migrations));
  return isUnique ? { migrations } : { note: `${UNKNOWN}: the handler passes different lists to database()` };
}
