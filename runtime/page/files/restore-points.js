// An object's restore points, and the commands that read or restore one.

import { may, read } from "./api.js";
import { commandLine } from "./command-line.js";
import { command, prose } from "./doing.js";
import { cell, fill, make, say, table } from "./dom.js";
import { loader } from "./loader.js";
import { objectWorkload } from "./object-support.js";
import { paged } from "./pager.js";
import { count, moment, segment, span } from "./words.js";

/** @import { RestorePoint, RestorePoints } from '../shapes.js' */

/** Points per page, so that the table and the commands below it fit on one screen. */
const PAGE_POINTS = 10;
const ENABLE_HINT = "To record restore points, deploy the workload with `shardloom deploy --history 24h`.";
/** @type {Record<string, string>} */
const CAUSES = { handler: "Handler write", migration: "Migration", operator: "Operator edit", restore: "Restore" };

/**
 * Returns a card that loads the points on request, because reads are audited.
 *
 * @param {string} name the workload
 * @param {string} key
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function restorePoints(name, key, signal) {
  const result = make("div", { class: "stack" });
  const { status, load } = loader(signal, () => fill(result));
  const button = make(
    "button",
    { type: "button", class: "do", disabled: !may("admin"), click: () => void load(showPoints) },
    "Load restore points",
  );

  /**
   * @param {AbortSignal} until
   * @returns {Promise<string>}
   */
  async function showPoints(until) {
    /** @type {RestorePoints} */
    const history = await read(`/v1/workloads/${segment(name)}/history`, { query: { key }, signal: until });
    say(button, "Refresh");
    if (history.since_unix_ms === null) {
      fill(result, make("p", { class: "note" }, ...prose(ENABLE_HINT)));
      return "History is off.";
    }
    const points = history.points.toReversed();
    fill(result, points.length > 0 && paged(points, PAGE_POINTS, (page) => pointTable(name, key, page)));
    const summary = `${count(points.length, "restore point")} since ${moment(history.since_unix_ms)}.`;
    const retention = objectWorkload(name)?.history_seconds;
    return retention ? `${summary} Points are retained for up to ${span(retention)}.` : summary;
  }

  const note = may("admin") ? "Reads are recorded in the audit log." : "Requires the admin role.";
  return make(
    "section",
    { class: "card restore-points" },
    make("h2", {}, "Restore points"),
    make("div", { class: "row" }, button, make("span", { class: "note" }, note)),
    status,
    result,
  );
}

/**
 * @param {string} name
 * @param {string} key
 * @param {RestorePoint[]} points
 * @returns {HTMLElement}
 */
function pointTable(name, key, points) {
  const { element, body } = table("Restore points, newest first", ["Point", "Time", "Taken before", "Version"]);
  const hint = make("p", { class: "note" }, "Each point is the state just before a write. Select one for commands.");
  const commands = make("div", { class: "stack", "aria-live": "polite" }, hint);
  for (const point of points) {
    const change = () => fill(commands, ...pointCommands(name, key, point.number));
    const choice = make("input", { type: "radio", name: "restore-point", change });
    const row = make(
      "tr",
      {},
      cell("Point", make("label", {}, choice, String(point.number))),
      cell("Time", moment(point.unix_ms)),
      cell("Taken before", CAUSES[point.cause] ?? point.cause),
      cell("Version", String(point.version)),
    );
    body.append(row);
  }
  return make("div", { class: "stack" }, element, commands);
}

/**
 * @param {string} name
 * @param {string} key
 * @param {number} point
 * @returns {HTMLElement[]}
 */
function pointCommands(name, key, point) {
  return [
    make("p", {}, `Read the state or the database at point ${point}:`),
    command(commandLine("state", [name, key], { point })),
    command(commandLine("sql", [name, key, "SELECT name FROM sqlite_schema"], { point })),
    make("p", {}, "Rewind the object, which replaces its current state:"),
    command(commandLine("restore", [], { workload: name, key, point })),
  ];
}
