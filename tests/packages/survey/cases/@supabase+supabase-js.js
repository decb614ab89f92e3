import { createClient } from "@supabase/supabase-js";

export const work = "Select rows with a filter";
export const expected = { data: [{ filter: "eq.ada" }], error: null };

export async function run(mock) {
  const { data, error } = await createClient(mock, "test-key", { auth: { persistSession: false } }).from("users").select().eq("name", "ada");
  return { data, error };
}
