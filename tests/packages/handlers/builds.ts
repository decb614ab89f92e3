// A handler whose packages behave differently in their builds for Node.js. `test/test-kit.test.js` runs it without a node.

import { json, methods } from "@shardloom/guest";
import axios from "axios";
import { chunk } from "lodash";
import nodeFetch from "node-fetch";
import pino from "pino";
import { z } from "zod";

export const schema = z.object({ name: z.string() });

export const handler = methods({
  builds: () => json({ isBrowserBuild: pino.destination === undefined, chunks: chunk([1, 2, 3], 2) }),
  prices: async () => json((await axios.get("http://127.0.0.1:9/prices")).data),
  nodeFetch: async () => (await nodeFetch("http://127.0.0.1:9/prices")).text(),
});
