import { createClient } from "@supabase/supabase-js";

export const work = "Select rows with a filter";
export const workaround = "realtime: { transport: class {} }";
export const expected = { data: [{ filter: "eq.ada" }], error: null };

export async function run(mock) {
  const { data, error } = await createClient(mock, "test-key", { realtime: { transport: class {} } }).from("users").select().eq("name", "ada");
  return { data, error };
}
