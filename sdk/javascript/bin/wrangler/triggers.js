// Reads the field `triggers`.

import { parseCron } from "../../src/cloudflare/cron/expression.js";
import { isEmpty } from "./fields.js";

/** The longest expression, in characters. It is part of each run's key, and a timer's key has up to 512 bytes. */
const EXPRESSION_LENGTH_MAX = 400;

/**
 * Returns the cron expressions, or undefined if there are none.
 *
 * @param {import("./config-file.js").Table} config
 */
export function cronsOf(config) {
  const triggers = config.table("triggers");
  triggers.without(triggers.keys.filter((key) => isEmpty(triggers.values[key]))).only(["crons"]);
  const crons = [...new Set(triggers.strings("crons"))];
  for (const cron of crons) {
    try {
      if (!/^[ -~]*$/.test(cron) || cron.length > EXPRESSION_LENGTH_MAX) throw new Error(`it must have up to ${EXPRESSION_LENGTH_MAX} printable ASCII characters`);
      parseCron(cron);
    } catch (error) {
      throw triggers.error("crons", `has the invalid expression ${JSON.stringify(cron)}: ${/** @type {Error} */ (error).message}`);
    }
  }
  return crons.length > 0 ? crons : undefined;
}
