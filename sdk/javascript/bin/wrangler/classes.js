// Finds a project's Durable Object classes. The class is part of each object's key, so a rename would orphan its data.

/** @import { Table } from "./config-file.js" */

const KEEP_NAME = "Objects are stored under their class name. To rename a class in the code, keep the old name here and write `export { NewName as OldName }`";
const OLD_RENAME = "If the rename predates your first deploy to Shardloom, remove it, and create the class under its new name";

/** @param {Table} config */
function declaredClasses(config) {
  /** @type {Set<string>} */
  const live = new Set();
  /** @type {Set<string>} */
  const deleted = new Set();
  for (const migration of config.tables("migrations")) {
    if (migration.tables("renamed_classes").length > 0) throw migration.error("renamed_classes", `is not supported. ${OLD_RENAME}. ${KEEP_NAME}`);
    migration.only(["tag", "new_classes", "new_sqlite_classes", "deleted_classes", "renamed_classes"]);
    for (const name of migration.strings("deleted_classes")) {
      live.delete(name);
      deleted.add(name);
    }
    for (const name of [...migration.strings("new_classes"), ...migration.strings("new_sqlite_classes")]) live.add(name);
  }
  const exports = config.table("exports");
  for (const name of exports.keys) {
    const entry = exports.table(name);
    const state = entry.optionalString("state") ?? "created";
    if (entry.string("type") !== "durable-object") throw entry.error("type", 'is supported only as "durable-object"');
    if (state !== "created" && state !== "deleted") throw entry.error("state", `"${state}" is not supported. ${KEEP_NAME}`);
    entry.only(["type", "storage", "state"]);
    (state === "created" ? live : deleted).add(name);
  }
  return { classes: [...live], deleted };
}

/**
 * @param {Table} config
 * @param {{ workload: string, previousClasses: string[], notes: string[] }} context
 */
export function classesOf(config, { workload, previousClasses, notes }) {
  const { classes, deleted } = declaredClasses(config);
  const invalid = classes.find((name) => !/^[\p{ID_Start}_$][\p{ID_Continue}$]*$/u.test(name));
  if (invalid !== undefined) throw config.error("migrations", `has ${JSON.stringify(invalid)}, which is not a class name`);
  const lost = previousClasses.find((name) => !classes.includes(name) && !deleted.has(name));
  if (lost !== undefined) {
    throw config.error("migrations", `no longer has the class ${lost}. ${KEEP_NAME}. To abandon its objects, add a migration with deleted_classes = ["${lost}"]`);
  }
  for (const name of deleted) notes.push(`deleting the class ${name} erases no data: list its objects with \`shardloom objects ${workload} --prefix ${name}/\``);

  /** @type {Record<string, string>} */
  const namespaces = {};
  for (const binding of config.table("durable_objects").only(["bindings"]).tables("bindings")) {
    binding.only(["name", "class_name", "script_name"]);
    const [name, className, script] = [binding.string("name"), binding.string("class_name"), binding.optionalString("script_name")];
    if (script !== undefined && script !== config.values.name) throw binding.error("script_name", "is not supported: the class must be in this Worker");
    if (Object.hasOwn(namespaces, name)) throw binding.error("name", `repeats the binding ${name}`);
    if (!classes.includes(className)) throw binding.error("class_name", `is ${className}, which no migration creates. Add a new class to new_sqlite_classes. ${KEEP_NAME}`);
    namespaces[name] = className;
  }
  return { classes, deleted, namespaces };
}
