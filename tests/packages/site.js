// Reaches a gateway's hostname on the nodes of a test cluster, which have their own loopback addresses.

import { start } from "../page/browser.js";

/** The browser maps these ports to the nodes, so nothing listens on them. */
const FIRST_PORT = 17_900;

export class Site {
  /**
   * @param {import("../page/nodes.js").Nodes} nodes
   * @param {string} hostname
   */
  constructor(nodes, hostname) {
    this.nodes = nodes;
    this.hostname = hostname;
  }

  /** Returns the site's origin on a node, for a browser from `startBrowser`. */
  origin(/** @type {number} */ index) {
    return `http://${this.hostname}:${FIRST_PORT + index}`;
  }

  startBrowser() {
    const rules = [0, 1, 2].map((index) => `MAP ${new URL(this.origin(index)).host} ${new URL(this.nodes.url(index)).host}`);
    return start({ args: [`--host-resolver-rules=${rules.join(",")}`] });
  }
}
