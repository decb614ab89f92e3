// Cases for Cloudflare's additions to the web's APIs. They are like those of `cases.js`.

import { newHttpBatchRpcResponse, RpcTarget } from "capnweb";
import * as workers from "cloudflare:workers";

import { outcomeOf } from "./probe.js";

/* global FixedLengthStream, IdentityTransformStream */

function readThrough({ readable, writable }, chunks) {
  const writer = writable.getWriter();
  Promise.allSettled([...chunks.map((chunk) => writer.write(chunk)), writer.close()]);
  return outcomeOf(() => new Response(readable).text());
}

/** Returns the name and the file name of a part with these parameters. */
async function namesOf(parameters) {
  const body = `--b\r\nContent-Disposition: form-data; ${parameters}\r\n\r\nvalue\r\n--b--\r\n`;
  const [[name, value]] = await new Response(body, { headers: { "content-type": "multipart/form-data; boundary=b" } }).formData();
  return [name, value.name ?? null];
}

const NAME_PARTS = ['"', "\\", "; ", "name=", "é"];
/** All names of three parts, escaped as Go and Python's `email` do. */
const ESCAPED_NAMES = NAME_PARTS.flatMap((first) => NAME_PARTS.flatMap((second) => NAME_PARTS.map((third) => `${first}${second}${third}`.replace(/["\\]/g, "\\$&"))));

class Greeter extends RpcTarget {
  #stub;

  constructor(stub) {
    super();
    this.#stub = stub;
  }

  object() {
    return this.#stub;
  }

  greet(name) {
    return this.#stub.echo(`hello ${name}`);
  }
}

export const WEB_CASES = {
  "classes of RPC values": (stub) => {
    const values = [stub, stub.echo(1), stub.echo, stub.echo(1).length, {}, () => {}, Promise.resolve(), null];
    return values.map((value) => ["ServiceStub", "RpcPromise", "RpcProperty"].filter((name) => value instanceof workers[name]));
  },
  "replacing a stack": () => [undefined, null, 1, "text"].map((stack) => {
    const error = Object.assign(new Error(), { stack });
    return [String(error.stack), Object.keys(error)];
  }),
  "constructing a ServiceStub": () => new workers.ServiceStub(),
  capnweb: async (stub) => {
    const messages = [["push", ["pipeline", 0, ["greet"], ["ada"]]], ["push", ["pipeline", 0, ["object"], []]], ["push", ["pipeline", 2, ["echo"], [7]]], ["pull", 1], ["pull", 3]];
    const request = new Request("https://worker/", { method: "POST", body: messages.map((message) => JSON.stringify(message)).join("\n") });
    return (await (await newHttpBatchRpcResponse(request, new Greeter(stub))).text()).split("\n").sort();
  },

  IdentityTransformStream: () => readThrough(new IdentityTransformStream(), ["é", Uint16Array.of(65), new Uint8Array(), new ArrayBuffer(1)]),
  "BYOB reader of an identity stream": async () => {
    const chunk = Uint8Array.of(1, 2, 3);
    const { readable, writable } = new IdentityTransformStream({ highWaterMark: 10 });
    const writer = writable.getWriter();
    writer.write(chunk);
    const { desiredSize } = writer;
    const reader = readable.getReader({ mode: "byob" });
    return [desiredSize, [...(await reader.read(new Uint8Array(2))).value], [...(await reader.read(new Uint8Array(2))).value], chunk.length];
  },
  FixedLengthStream: () => Promise.all([2, 3n, 4].map((length) => readThrough(new FixedLengthStream(length), ["a", "é"]))),
  "invalid fixed length": () => Promise.all([-1, NaN, 2 ** 53].map(async (length) => (await outcomeOf(() => new FixedLengthStream(length))).split(":")[0])),
  MD5: () => Promise.all(["MD5", { name: "md5" }, "SHA-1"].map(async (algorithm) => [...new Uint8Array(await crypto.subtle.digest(algorithm, Uint8Array.of(0, 1, 2).subarray(1)))])),

  "escaped multipart names": () => Promise.all(ESCAPED_NAMES.map((name) => namesOf(`name="${name}"; filename="${name}"`))),
  "plain and extended file name": () => namesOf(`name="a"; filename="euro"; filename*=UTF-8''%e2%82%ac`),
  "multipart names that workerd misreads": () => Promise.all([`name="a"; filename*=UTF-8''%e2%82%ac`, 'name="a%22"; filename="C:\\b"'].map(namesOf)),
};
