// Counts greetings: `shardloom call NAME ada --body Hello` returns the greeting and Ada's count.

import { Invalid, serve, state, text } from "@shardloom/guest";

interface Greetings {
  count: number;
  last: string;
}

export const handler = serve((request) => {
  const greeting = request.text();
  if (greeting === "") throw new Invalid("the body must be a greeting");
  const before = state.getJson<Greetings>(request.key);
  const greetings: Greetings = { count: (before?.count ?? 0) + 1, last: greeting };
  state.setJson(request.key, greetings);
  return text(`${greeting}, ${request.key} (greeted ${greetings.count} times)\n`);
});
