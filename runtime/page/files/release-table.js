// The retained releases of an application, newest first.

import { cell, fill, make, table } from "./dom.js";
import { moment } from "./words.js";

/** @import { Application, Release } from '../shapes.js' */

export function releaseTable() {
  const { element, body } = table("Releases", ["Release", "State", "Deployed", "Author", "Commit", "Versions"]);
  const note = make("p", { class: "note" }, "Bold versions differ from the release that was current before.");
  let shown = "";
  const show = (/** @type {Application} */ application) => {
    // Unchanged rows stay, so that a selected commit can be copied.
    const state = JSON.stringify(application);
    if (state === shown) return;
    shown = state;
    fill(body, ...application.releases.toReversed().map((release) => releaseRow(application, release)));
  };
  return { element: make("section", { class: "card" }, make("h3", {}, "Releases"), element, note), show };
}

/**
 * @param {Application} application
 * @param {Release} release
 */
function releaseRow(application, release) {
  const previous = application.releases.find((candidate) => candidate.release === release.before);
  const versions = Object.entries(release.versions).map(([workload, version]) => {
    const hasChanged = previous !== undefined && previous.versions[workload] !== version;
    return make("li", {}, make(hasChanged ? "strong" : "span", {}, `${workload} ${version}`));
  });
  return make(
    "tr",
    {},
    make("th", { scope: "row" }, String(release.release)),
    cell("State", describeState(application, release)),
    cell("Deployed", release.deployed_unix_ms ? moment(release.deployed_unix_ms) : "–"),
    cell("Author", release.author ?? "–"),
    cell("Commit", release.commit ? make("code", {}, release.commit) : "–"),
    cell("Versions", make("ul", { class: "plain" }, ...versions)),
  );
}

/**
 * @param {Application} application
 * @param {Release} release
 */
function describeState({ modified }, { state, available }) {
  if (state === "current") return modified.length > 0 ? `current, modified (${modified.join(", ")})` : "current";
  if (state === "canary") return "canary";
  return available ? "retained" : "no longer available";
}
