import { defineConfig } from "drizzle-kit";

export default defineConfig({ dialect: "sqlite", driver: "durable-sqlite", schema: "./project/schema.ts", out: "./project/drizzle" });
