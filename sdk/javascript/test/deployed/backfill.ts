// A gateway that lists the keys of `members`, for `cluster.test.js`.

import { listKeys } from "../../../client-javascript/gateway.js";

export default {
  async fetch(request: Request) {
    const prefix = new URL(request.url).searchParams.get("prefix") ?? "";
    const keys: string[] = [];
    let cursor: string | undefined;
    do {
      const page = await listKeys("members", { prefix, cursor, limit: 2 });
      keys.push(...page.keys);
      cursor = page.cursor;
    } while (cursor);
    return Response.json(keys);
  },
};
