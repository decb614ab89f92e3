// CommonJS in the style of older packages. It refers to modules that a component cannot provide.

const EventEmitter = require("events");
const fs = require("fs");
const https = require("node:https");
const { Socket } = require("net");
const Stream = require("stream");
const { inherits, promisify } = require("util");

function Counter() {
  EventEmitter.call(this);
}
inherits(Counter, EventEmitter);

class Connection extends Socket {}
const agent = new https.Agent({ keepAlive: true });

let optional;
try {
  optional = require("an-optional-package-that-is-not-installed");
} catch {
  optional = "absent";
}

module.exports = () => [
  new Counter().on("tick", () => {}).emit("tick"),
  [optional, typeof __dirname],
  new Stream.PassThrough() instanceof Stream,
  new Stream() instanceof EventEmitter,
  require("buffer").Buffer === Buffer,
  require("crypto").createHash("md5").update("a").digest("hex"),
  [typeof Connection, typeof promisify(fs.readFile), typeof fs.promises.readFile, fs.existsSync("/no/such/file"), agent.options.keepAlive],
];
