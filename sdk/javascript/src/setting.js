// The settings of the deployment.

import { get, getAll } from "wasi:config/store@0.2.0-rc.1";

import { expectDeployment, isDescribing } from "./starting.js";

/** A setting; undefined where it is not set. What is thrown where it cannot be read is for the caller to say. */
export function setting(key, Unreadable) {
  if (isDescribing()) return undefined;
  expectDeployment(`reads the configuration value ${key}`);
  try {
    return get(key) ?? undefined;
  } catch (error) {
    if (error?.payload?.tag === undefined) throw error;
    throw new Unreadable(`the setting ${key} cannot be read: ${error.payload.val}`);
  }
}

/** All of them, as pairs of name and value. */
export function settings() {
  if (isDescribing()) return [];
  expectDeployment("lists the configuration values");
  return getAll();
}
