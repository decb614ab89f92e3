import pino from "pino";

export const work = "Log through a child logger (browser build)";
export const expected = [[30, "ada", "paid 9"]];

export function run() {
  const lines = [];
  const logger = pino({ browser: { write: (line) => lines.push(line) } }).child({ user: "ada" });
  logger.debug("hidden");
  logger.info("paid %d", 9);
  return lines.map(({ level, user, msg }) => [level, user, msg]);
}
