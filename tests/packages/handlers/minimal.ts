// The smallest useful handler, for `bench/minimal.js`.

import { methods } from "@shardloom/guest";

export const handler = methods({ echo: (request) => request.body });
