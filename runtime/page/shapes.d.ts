// The types of the API by the names that the page uses. `api.d.ts` is made of the node's own description
// (`npm run types` in tests/page), so a field that the API does not have is an error here.

import type { components } from "./api";

type Schemas = components["schemas"];

export type Status = Schemas["Status"];
export type Member = Schemas["Node"];
export type Shard = Schemas["Shard"];
export type Pool = Schemas["Pool"];
export type Why = Schemas["Why"];
export type Plan = Schemas["Plan"];
export type Move = Schemas["Move"];
export type MoveProgress = Schemas["MoveProgress"];
export type Application = Schemas["Application"];
export type Release = Schemas["Release"];
export type Workload = Schemas["Workload"];
export type WorkloadDetails = Schemas["WorkloadDetails"];
export type Version = Schemas["Version"];
export type Happening = Schemas["Event"];
export type Problem = Schemas["Problem"];
export type Holder = Schemas["Holder"];
export type AccessToken = Schemas["AccessToken"];
export type Traffic = Schemas["Traffic"];
export type WorkloadTraffic = Schemas["WorkloadTraffic"];
export type TopLoad = Schemas["TopLoad"];
export type CallRates = Schemas["CallRates"];
export type TrafficMoment = Schemas["TrafficMoment"];
export type ObjectPlace = Schemas["ObjectPlace"];
export type LastCall = Schemas["LastCall"];
export type RestorePoint = Schemas["RestorePoint"];
export type RestorePoints = Schemas["RestorePoints"];
export type Rows = Schemas["Rows"];
export type SqlResult = Schemas["SqlResult"];
export type SqlValue = Schemas["SqlValue"];
export type Timer = Schemas["Timer"];
export type Timers = Schemas["Timers"];
export type Message = Schemas["Message"];
export type Messages = Schemas["Messages"];
export type Objects = Schemas["Objects"];
export type WorkflowDetails = Schemas["WorkflowDetails"];
export type WorkflowRun = Schemas["WorkflowRun"];
export type WorkflowRuns = Schemas["WorkflowRuns"];
export type WorkflowStep = Schemas["WorkflowStep"];
