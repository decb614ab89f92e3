// The frame of the page: who has signed in, which view is shown, and whether the node answers.

import { onSignedOut, signIn, signOut, signedIn } from "./api.js";
import { applicationsView } from "./applications-view.js";
import { cluster } from "./cluster.js";
import { fill, make, say } from "./dom.js";
import { mapView } from "./map-view.js";
import { nowView } from "./now-view.js";
import { objectView } from "./object-view.js";
import { forgetInputs } from "./saved-inputs.js";
import { signingIn } from "./signing-in.js";
import { clock } from "./words.js";
import { workloadsView } from "./workloads-view.js";

/**
 * A view: it fills an element until the signal. What it returns is told what stands behind its name in the
 * address, at first and whenever that changes.
 *
 * @typedef {(place: HTMLElement, signal: AbortSignal) => ((path: string[]) => void) | void} View
 */

/** @type {Record<string, { title: string, view: View }>} */
const VIEWS = {
  now: { title: "Overview", view: nowView },
  map: { title: "Map", view: mapView },
  applications: { title: "Applications", view: applicationsView },
  workloads: { title: "Workloads", view: workloadsView },
  object: { title: "Object", view: objectView },
};

const part = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [content, views, account, link] = [part("content"), part("views"), part("account"), part("link")];

let shown = new AbortController();
let name = "";
/** @type {ReturnType<View>} */
let go;

/** Shows what the address names. */
function show() {
  const [wanted = "", ...path] = location.hash.slice(1).split("/").map(decoded);
  const before = name;
  name = Object.hasOwn(VIEWS, wanted) ? wanted : "now";
  const view = VIEWS[name];
  if (before !== name && view) {
    for (const anchor of views.children) {
      const isCurrent = anchor.getAttribute("href") === `#${name}`;
      isCurrent ? anchor.setAttribute("aria-current", "page") : anchor.removeAttribute("aria-current");
    }
    shown.abort();
    shown = new AbortController();
    document.title = `${view.title} – Shardloom`;
    const place = make("div", { class: `view ${name}` });
    go = view.view(place, shown.signal);
    fill(content, place);
    // Who has chosen another view by the keyboard goes on there.
    if (before) content.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  go?.(path);
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Begins after somebody has signed in. */
function enter() {
  const holder = signedIn();
  if (!holder) return;
  views.hidden = false;
  fill(views, ...Object.entries(VIEWS).map(([id, { title }]) => make("a", { href: `#${id}` }, title)));
  const out = make("button", { type: "button", click: () => signOut("") }, "Sign out");
  fill(account, make("span", { class: "who" }, `${holder.name} (${holder.role})`), out);
  cluster.start();
  name = "";
  show();
}

/** @param {string} why */
function leave(why) {
  shown.abort();
  cluster.stop();
  forgetInputs();
  views.hidden = true;
  fill(account);
  document.title = "Sign in – Shardloom";
  fill(content, signingIn({ why, signedIn: enter }));
}

/** Says whether the node answers, and where else the cluster can be seen. */
function showLink() {
  const { state, why, since, againAt } = cluster.link;
  link.className = state;
  content.classList.toggle("stale", state === "lost" && signedIn() !== null);
  if (state !== "lost" || !signedIn()) {
    fill(link);
    return;
  }
  const others = (cluster.status?.nodes ?? []).filter(
    (node) => node.state === "live" && node !== cluster.own,
  );
  const text = make("span");
  const now = Date.now();
  say(
    text,
    `Disconnected since ${clock(since ?? now)}: ${why}. Data may be stale. Retrying at ${clock(againAt ?? now)}. `,
  );
  const anchors = others.flatMap((node) => [
    make(
      "a",
      { href: `${location.protocol}//${node.http}/${location.hash}`, rel: "noreferrer" },
      node.name || node.http,
    ),
    " ",
  ]);
  fill(link, text, anchors.length > 0 && "Open the dashboard on another node: ", ...anchors);
}

/** A link with a token signs in, and the token leaves the address and the history at once. */
async function begin() {
  const found = /^#token=(.+)$/.exec(location.hash);
  if (found?.[1]) {
    history.replaceState(null, "", location.pathname);
    try {
      await signIn(decoded(found[1]));
      enter();
    } catch (error) {
      leave(error instanceof Error ? `Sign-in failed: ${error.message}` : "");
    }
    return;
  }
  leave("");
}

document.querySelector(".skip")?.addEventListener("click", (event) => {
  // The address says which view is shown.
  event.preventDefault();
  content.focus();
});
onSignedOut(leave);
cluster.addEventListener("link", showLink);
addEventListener("hashchange", () => (location.hash.startsWith("#token=") ? begin() : signedIn() && show()));
begin();
