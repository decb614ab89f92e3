// Top-level code, which each workload runs for itself.

export const settings = { label: process.env.LABEL, secret: process.env.TOKEN, reads: 0 };
