// A tenant: its members, its projects and its webhook. Each key is an organisation's name.

import { call, Conflict, Durable, internal, Invalid, NotFound, query } from "@shardloom/guest";

import type Account from "../account/handler.ts";
import type Project from "../project/handler.ts";
import { checkName, checkText, userOf } from "../rules.ts";
import type Webhook from "../webhook/handler.ts";
import type { WebhookEvent } from "../webhook/handler.ts";

/** Limits the messages that removing a member sends. */
const PROJECTS_MAX = 100;
/** The methods that every member may call. The others are for the owner. */
const FOR_MEMBERS = ["overview", "addProject"];

type Role = "owner" | "member";

export interface Endpoint {
  url: string;
  secret: string;
}

export default class Org extends Durable {
  override authorize(method: string): boolean {
    const user = userOf(this.caller);
    if (method === "create") return user !== "";
    const role = this.role(user);
    return role === "owner" || (role === "member" && FOR_MEMBERS.includes(method));
  }

  @call create(): void {
    if (this.names("member/").length > 0) throw new Conflict("This name is taken.");
    this.setRole(userOf(this.caller), "owner");
  }

  @query overview() {
    return { members: this.names("member/"), projects: this.names("project/") };
  }

  @call addMember(user: string): void {
    if (!this.query<Account>("account", checkName(user, "A user's name")).exists()) throw new NotFound("There is no such user.");
    if (!this.role(user)) this.setRole(user, "member");
  }

  @call removeMember(user: string): void {
    if (this.role(user) === "owner") throw new Conflict("The owner cannot be removed.");
    this.setRole(checkName(user, "A user's name"), undefined);
    for (const project of this.names("project/")) this.send<Project>("project", `${this.key}/${project}`).recheckMembers();
  }

  @call addProject(name: string): void {
    if (this.names("project/").length >= PROJECTS_MAX) throw new Conflict(`An organisation can have ${PROJECTS_MAX} projects.`);
    this.state.set(`project/${checkName(name, "A project's name")}`, true);
  }

  /** Returns a new signing secret. The node refuses private addresses when it connects, so the host needs no check here. */
  @call setWebhook(url: string): Endpoint {
    if (!/^https?:\/\//.test(checkText(url, "The URL", 1, 2000)) || !URL.canParse(url)) throw new Invalid("The URL must be a valid HTTP or HTTPS URL.");
    const endpoint = { url, secret: `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}` };
    this.state.set("webhook", endpoint);
    return endpoint;
  }

  @query webhook(): Endpoint | null {
    return this.state.get<Endpoint>("webhook") ?? null;
  }

  /** The other classes call this in their `authorize`, so a removed member loses all access at once. */
  @query admits(user: string, project?: string): boolean {
    return this.role(user) !== undefined && (project === undefined || this.state.has(`project/${project}`));
  }

  /** Starts one workflow for each event, so that a failing delivery delays no other. */
  @internal notify(event: WebhookEvent): void {
    if (this.webhook()) this.send<Webhook>("webhook", crypto.randomUUID()).start(this.key, event);
  }

  private role(user: string): Role | undefined {
    return this.state.get<Role>(`member/${user}`);
  }

  private setRole(user: string, role: Role | undefined): void {
    if (role) this.state.set(`member/${user}`, role);
    else this.state.delete(`member/${user}`);
    this.send<Account>("account", user).setMembership(role !== undefined);
  }

  private names(prefix: string): string[] {
    return this.state.list(prefix).map(([key]) => key.slice(prefix.length));
  }
}
