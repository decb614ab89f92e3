import bcrypt from "bcryptjs";

export const work = "Hash and compare a password at the default cost of 10";
export const expected = true;

export const run = async () => bcrypt.compare("password", await bcrypt.hash("password", 10));
