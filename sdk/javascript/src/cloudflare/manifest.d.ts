/** The file that `bin/wrangler-project.js` writes next to each generated handler. */
declare module "shardloom-cloudflare/manifest" {
  export interface Manifest {
    /** The directory of the Wrangler file, relative to this file. */
    directory: string;
    /** The workload that runs the objects. */
    workload: string;
    classes: string[];
    /** The class of each Durable Object binding. */
    namespaces: Record<string, string>;
    /** The expressions in `triggers.crons`, if there are any. */
    crons: string[] | undefined;
    /** The type of each variable that is not a string. Its configuration value holds JSON. */
    varTypes: Record<string, string>;
    assetsBinding: string | undefined;
    allowsMissing: boolean;
    /** The Wrangler field of each unsupported binding. */
    missingBindings: Record<string, string>;
    /** The behaviors that `bin/wrangler/compatibility.js` derives from the date and the flags. */
    compatibility: {
      deleteAllDeletesAlarm: boolean;
      hasBlobMessages: boolean;
      hasNoCacheMode: boolean;
      keepsErrorProperties: boolean;
      limitsCloseReason: boolean;
      repliesToClose: boolean;
      stripsAuthorization: boolean;
      stripsBom: boolean;
    };
    /** The compatibility flags that the Wrangler file lists, or that its date turns on. */
    flags: string[];
    alias: Record<string, string>;
    define: Record<string, string>;
    /** The module type of each file extension. */
    moduleTypes: Record<string, string>;
  }

  const manifest: Manifest;
  export default manifest;
}
