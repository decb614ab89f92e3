// The gateway of `class.ts`.

import { object } from "../../../sdk/client-javascript/gateway.js";

export default {
  async fetch(request) {
    return Response.json(await object("class", new URL(request.url).pathname.slice(1)).add(1));
  },
};
