// `cloudflare:email`, `cloudflare:sockets` and `cloudflare:workflows`, which packages import for optional features.

import { unsupportedFunction } from "../unsupported.js";

export const EmailMessage = unsupportedFunction("cloudflare:email");
export const connect = unsupportedFunction("cloudflare:sockets");
export const NonRetryableError = unsupportedFunction("cloudflare:workflows");
