// The external server that the classes call. It records every request.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

/** The longest delay of a response. Most of a call is then spent waiting, which is when faults should hit it. */
const DELAY_MS_MAX = 40;

export async function startMock() {
  /** The entries that calls had read, the `step.key` values of each step, the runs in the step `hang`, and the charged orders. */
  const seen = { reads: [], stepKeys: new Map(), hanging: new Set(), charges: [] };
  const server = createServer(async (request, response) => {
    const url = new URL(request.url, "http://mock");
    const params = Object.fromEntries(url.searchParams);
    if (url.pathname === "/read") seen.reads.push(params);
    else if (url.pathname === "/charge") seen.charges.push(params.order);
    else {
      const step = `${params.run} ${params.name}`;
      seen.stepKeys.set(step, (seen.stepKeys.get(step) ?? new Set()).add(params.key));
      if (params.name === "hang") return void seen.hanging.add(params.run);
      if (Math.random() < 0.3) response.statusCode = 500;
    }
    await sleep(Math.random() * DELAY_MS_MAX);
    response.end(randomUUID());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `http://127.0.0.1:${server.address().port}`, close: () => server.close().closeAllConnections(), ...seen };
}
