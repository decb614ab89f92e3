// Measures an upload and a download through any running gateway.

import { parseArgs } from "node:util";

import { transfer } from "../transfer.js";

const USAGE = `usage: node bench/transfer.js URL --pid NODE_PID [--megabytes 200] [--rate MB_PER_S] [--header 'NAME: VALUE']...
         [--method PUT] [--download URL]
In the download's URL, {FIELD} stands for a field of the upload's JSON response.`;

const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: {
    pid: { type: "string" },
    megabytes: { type: "string", default: "200" },
    rate: { type: "string", default: "Infinity" },
    header: { type: "string", multiple: true, default: [] },
    method: { type: "string", default: "PUT" },
    download: { type: "string" },
  },
});
const [url] = positionals;
if (url === undefined || values.pid === undefined) {
  console.error(USAGE);
  process.exit(2);
}
const result = await transfer(url, {
  pid: Number(values.pid),
  megabytes: Number(values.megabytes),
  rate: Number(values.rate),
  method: values.method,
  headers: Object.fromEntries(values.header.map((line) => line.split(/:\s*(.*)/, 2))),
  downloadUrl: (reply) => values.download?.replace(/\{(\w+)\}/g, (_, field) => JSON.parse(reply)[field]) ?? url,
});
console.log(result);
