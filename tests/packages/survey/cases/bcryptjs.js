import bcrypt from "bcryptjs";

export const work = "Hash and compare a password at the default cost of 10";
export const flags = "--limit deadline_ms=60000 --timeout 5m";
export const expected = true;

export const run = async () => bcrypt.compare("password", await bcrypt.hash("password", 10));
