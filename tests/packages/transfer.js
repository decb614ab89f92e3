// Sends a generated file through a gateway and reads it back, while it watches the node's memory.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";

const CHUNK_BYTES = 50_000;
const SAMPLE_INTERVAL_MS = 20;

/**
 * @typedef {object} TransferOptions
 * @property {number} pid The node's process ID.
 * @property {number} megabytes
 * @property {number} [rate] In MB/s. There is no limit by default.
 * @property {Record<string, string>} [headers]
 * @property {string} [method] Of the upload.
 * @property {(reply: string) => string} [downloadUrl] Receives the upload's response. The default is the same URL.
 */

/**
 * Fails unless the same bytes come back. The growth is the largest rise of the node's resident memory above any earlier sample.
 *
 * @param {string} url
 * @param {TransferOptions} options
 */
export async function transfer(url, { pid, megabytes, rate = Infinity, headers = {}, method = "PUT", downloadUrl = () => url }) {
  const length = Math.round(megabytes * 1e6);
  const [sent, received] = [createHash("sha256"), createHash("sha256")];
  let [lowestMiB, growthMiB] = [residentMiB(pid), 0];
  const sampler = setInterval(() => {
    const sample = residentMiB(pid);
    lowestMiB = Math.min(lowestMiB, sample);
    growthMiB = Math.max(growthMiB, sample - lowestMiB);
  }, SAMPLE_INTERVAL_MS);
  function* chunks() {
    for (let offset = 0; offset < length; offset += CHUNK_BYTES) {
      const chunk = randomBytes(Math.min(CHUNK_BYTES, length - offset));
      sent.update(chunk);
      yield chunk;
    }
  }
  try {
    const start = performance.now();
    const upload = request(url, { method, agent: false, headers: { ...headers, "content-length": length } });
    const [reply] = await Promise.all([responseOf(upload).then(text), pipeline(paced(chunks(), rate), upload)]);
    const middle = performance.now();
    const download = await responseOf(request(downloadUrl(reply), { agent: false, headers }).end());
    for await (const chunk of paced(download, rate)) received.update(chunk);
    const sha256 = sent.digest("hex");
    assert.equal(received.digest("hex"), sha256);
    return { megabytes, uploadSeconds: (middle - start) / 1000, downloadSeconds: (performance.now() - middle) / 1000, growthMiB, sha256 };
  } finally {
    clearInterval(sampler);
  }
}

/**
 * @param {import("node:http").ClientRequest} outgoing
 * @returns {Promise<import("node:http").IncomingMessage>}
 */
async function responseOf(outgoing) {
  const [response] = await once(outgoing, "response");
  if (response.statusCode >= 300) throw new Error(`${outgoing.method}: ${response.statusCode} ${await text(response)}`);
  return response;
}

/**
 * @param {Iterable<Buffer> | AsyncIterable<Buffer>} chunks
 * @param {number} rate In MB/s.
 */
async function* paced(chunks, rate) {
  let due = performance.now();
  for await (const chunk of chunks) {
    yield chunk;
    due += chunk.length / rate / 1000;
    if (due > performance.now()) await sleep(due - performance.now());
  }
}

/** @param {number} pid */
function residentMiB(pid) {
  return Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1024;
}
