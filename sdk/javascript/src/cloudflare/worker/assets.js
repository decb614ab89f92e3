// The assets binding. Only a Worker with this binding bundles `files.js`, because that module needs outgoing HTTP.

import { unsupported } from "../unsupported.js";

/** @import { Response } from "../../web/response.js" */

/**
 * @typedef {object} FileSource
 * @property {(input: any, init: any) => Promise<Response>} fetch
 * @property {(response: Response) => Response | Promise<Response>} finish Prepares a response of the Worker for its client.
 */

/** @type {FileSource | undefined} */
export let fileSource;

/** @param {FileSource} source */
export function setFileSource(source) {
  fileSource = source;
}

export const assets = {
  /** @type {(input: unknown, init?: unknown) => Promise<Response>} */
  async fetch(input, init) {
    if (fileSource === undefined) throw unsupported("the assets binding in a Durable Object or a cron trigger", "import the file, or read it in the Worker's fetch handler");
    return fileSource.fetch(input, init);
  },
};
