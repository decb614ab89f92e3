// A virtual object of Restate that does what our guests `kv` and `counter` do. Its argument is its port.
const { createServer } = require("node:http2");
const restate = require("@restatedev/restate-sdk");

const bench = restate.object({
  name: "bench",
  handlers: {
    put: async (context, value) => {
      context.set("value", value);
      return true;
    },
    get: restate.handlers.object.shared(async (context) => {
      const value = await context.get("value");
      if (value === null) throw new restate.TerminalError("there is no value");
      return value;
    }),
    add: async (context, amount) => {
      const total = ((await context.get("total")) ?? 0) + amount;
      context.set("total", total);
      return total;
    },
  },
});

createServer(restate.createEndpointHandler({ services: [bench] })).listen(Number(process.argv[2]), "127.0.0.1");
