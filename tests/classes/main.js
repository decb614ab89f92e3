// The load of `cargo xtask faults --kind classes`. Its arguments are the nodes' URLs.
//
// It prints its counters as a line of JSON twice a second. When standard input ends, it checks the results and exits.

import assert from "node:assert/strict";

import { runLedger } from "./ledger-load.js";
import { startMock } from "./mock.js";
import { runOrders } from "./order-load.js";
import { Run } from "./run.js";
import { runShop } from "./shop-load.js";

/** Enough objects that most faults hit the owner of one. */
const [LEDGERS, ORDER_CLIENTS] = [4, 3];

const run = new Run(process.argv.slice(2), await startMock());
const report = () => console.log(JSON.stringify(run.counts));
setInterval(report, 500);
process.stdin.resume().on("end", () => (run.isStopping = true));

await Promise.all([runOrders(run, ORDER_CLIENTS), runShop(run), ...Array.from({ length: LEDGERS }, (_, number) => runLedger(run, `ledger-${number}`))]);
for (const name of ["warm calls", "clean sockets", "completed runs", "cancelled runs"]) assert(run.counts[name] > 0, `there were no ${name}`);
report();
process.exit();
