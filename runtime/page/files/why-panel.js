// Why a shard is where it is.

import { read } from "./api.js";
import { busiestPart } from "./busiest-part.js";
import { cluster } from "./cluster.js";
import { command } from "./doing.js";
import { fill, make } from "./dom.js";
import { ago, count, moment } from "./words.js";

/** @import { Why } from '../shapes.js' */

/**
 * @param {number} shard
 * @param {AbortSignal} signal
 */
export function whyPanel(shard, signal) {
  const element = make("div", {}, make("h2", {}, `Shard ${shard}`), make("p", {}, "Loading…"));
  const ask = async () => {
    try {
      /** @type {Why} */
      const why = await read(`/v1/shards/${shard}/why`, { signal });
      fill(element, ...described(why));
    } catch (error) {
      if (signal.aborted) return;
      fill(
        element,
        make("h2", {}, `Shard ${shard}`),
        make("p", { class: "result bad" }, error instanceof Error ? error.message : ""),
      );
    }
  };
  ask();
  cluster.addEventListener("shards", ask, { signal });
  return make("div", {}, element, make("h3", {}, "Load"), busiestPart(signal, shard));
}

const STATES = {
  served: "is available",
  resharding: "is moving",
  unavailable: "is unavailable",
  unknown: "is in an unknown state",
};

/** @param {Why} why */
function described(why) {
  const name = (/** @type {string | null | undefined} */ id) => cluster.nameOf(id);
  const replicas = why.replicas.map((replica) => {
    const facts = [
      replica.owner && "owner",
      replica.state !== "live" && replica.state,
      replica.zone && `zone ${replica.zone}`,
    ];
    return make(
      "li",
      {},
      make("a", { href: `#map/node/${replica.node}` }, name(replica.node)),
      ` ${facts.filter(Boolean).join(", ")}`,
    );
  });
  const history = [...why.history].reverse().map((change) => {
    const at = change.at_unix_ms;
    const when = make("time", at ? { title: moment(at) } : {}, at ? ago(at) : `Raft index ${change.index}`);
    const where =
      change.from === change.to
        ? `Replicas changed, still owned by ${name(change.to)}`
        : `${name(change.from)} → ${name(change.to)}`;
    const reasons = change.reasons.map((reason) => make("li", {}, cluster.named(reason.text)));
    return make("li", {}, when, make("div", {}, where, make("ul", {}, ...reasons)));
  });
  return [
    make(
      "h2",
      {},
      `Shard ${why.shard} ${STATES[/** @type {keyof typeof STATES} */ (why.state)] ?? STATES.unknown}`,
    ),
    cluster.hasPools && why.pool && make("p", {}, `Pool: ${why.pool}`),
    why.not_served && make("p", { class: "result bad" }, cluster.named(why.not_served)),
    ...(why.missing_components ?? []).map((node) => make("p", { class: "result bad" }, cluster.named(node))),
    why.pending &&
      make(
        "p",
        {},
        `Next owner is ${name(why.pending.owner)}: ${why.pending.reasons.map((reason) => cluster.named(reason.text)).join("; ")}`,
      ),
    make("h3", {}, `${count(why.replicas.length, "replica")} (target: ${why.replicas_wanted})`),
    make("ul", { class: "plain" }, ...replicas),
    make("h3", {}, "Placement history (newest first)"),
    history.length > 0 ? make("ol", { class: "news" }, ...history) : make("p", {}, "No changes recorded."),
    command(`shardloom why ${why.shard}`),
  ];
}
