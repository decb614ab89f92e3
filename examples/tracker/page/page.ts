// The page. The URL's fragment names what it shows: #ORG/PROJECT or #ORG/PROJECT/ITEM.

import type { Summary } from "../project/handler.ts";
import type { Hit } from "../search/handler.ts";

const element = <T extends HTMLElement>(id: string) => document.getElementById(id) as T;
const showError = (error: Error) => void (element("error").textContent = error.message);

let live: EventSource | undefined;

async function api(method: string, path: string, body?: object) {
  const response = await fetch(`/api/${path}`, { method, body: body instanceof Blob ? body : JSON.stringify(body) });
  if (!response.ok) throw Object.assign(new Error(await response.text()), { status: response.status });
  return response.status === 204 ? undefined : response.json();
}

function onSubmit(id: string, action: (fields: Record<string, string>, button: string) => Promise<unknown>): void {
  const form = element<HTMLFormElement>(id);
  form.onsubmit = (event) => {
    event.preventDefault();
    element("error").textContent = "";
    action(Object.fromEntries(new FormData(form)) as Record<string, string>, event.submitter?.getAttribute("value") ?? "").catch(showError);
  };
}

function showLinks(id: string, links: [href: string, textContent: string][]): void {
  const rows = links.map(([href, textContent]) => {
    const row = document.createElement("li");
    row.append(Object.assign(document.createElement("a"), { href, textContent }));
    return row;
  });
  element(id).replaceChildren(...rows);
}

function showProject(org: string, project: string): void {
  const path = `orgs/${org}/projects/${project}`;
  let items: Summary[] = [];
  function update(next: Summary[]): void {
    items = next.sort((one, other) => other.id - one.id);
    showLinks("items", items.map(({ id, title, status }) => [`#${org}/${project}/${id}`, `${title} (${status})`]));
  }
  const source = (live = new EventSource(`/api/${path}/live`));
  // The state can arrive again after a reconnect, and then replaces all items.
  source.addEventListener("state", ({ data }) => update(JSON.parse(data)));
  source.addEventListener("changed", ({ data }) => {
    const item: Summary = JSON.parse(data);
    update([item, ...items.filter(({ id }) => id !== item.id)]);
  });
  source.onerror = () => source.readyState === EventSource.CLOSED && showError(new Error("You have no access to this project."));

  onSubmit("create", (fields) => api("POST", `${path}/items`, fields).then(() => element<HTMLFormElement>("create").reset()));
  onSubmit("search", async (fields) => {
    const hits: Hit[] = await api("GET", `orgs/${org}/search?${new URLSearchParams(fields)}`);
    showLinks("hits", hits.map((hit) => [`#${org}/${hit.project}/${hit.id}`, `${hit.project}: ${hit.title}`]));
  });
}

async function showItem(path: string): Promise<void> {
  const item = await api("GET", path);
  const change = (method: string, suffix: string, body: object) => api(method, path + suffix, body).then(() => showItem(path)).catch(showError);
  element("title").textContent = item.title;
  element("byline").textContent = `${item.author}, ${item.created}`;
  element("text").textContent = item.body;
  showLinks("files", item.attachments.map((file: { id: string; name: string }) => [`/api/${path}/attachments/${file.id}`, file.name]));
  element("toggle").textContent = item.status === "open" ? "Close" : "Reopen";
  element("toggle").onclick = () => change("PATCH", "", { status: item.status === "open" ? "closed" : "open" });
  element("file").onchange = () => {
    const file = element<HTMLInputElement>("file").files?.[0];
    if (file) void change("POST", `/attachments?name=${encodeURIComponent(file.name)}`, file);
  };
  element("item").hidden = false;
}

async function show(): Promise<void> {
  const me = await api("GET", "me").catch((error) => (error.status === 401 ? undefined : Promise.reject(error)));
  const [, org, project, id] = (me && /^#([a-z0-9-]+)\/([a-z0-9-]+)(?:\/(\d+))?$/.exec(location.hash)) ?? [];
  live?.close();
  element("login").hidden = Boolean(me);
  element("open").hidden = !me;
  element("project").hidden = !project;
  element("item").hidden = true;
  element("orgs").replaceChildren(...(me?.orgs ?? []).map((name: string) => new Option(name)));
  if (project) showProject(org, project);
  if (id) await showItem(`orgs/${org}/projects/${project}/items/${id}`);
}

onSubmit("login", (fields, action) => {
  const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
  return api("POST", action || "login", { ...fields, locale: navigator.language, timeZone }).then(show);
});
onSubmit("open", async ({ org, project }) => {
  // If the organisation exists, the next request shows whether the user is a member.
  await api("PUT", `orgs/${org}`).catch((error) => error.status === 409 || Promise.reject(error));
  await api("PUT", `orgs/${org}/projects/${project}`);
  location.hash = `${org}/${project}`;
});
element("logout").onclick = () => api("POST", "logout").then(show).catch(showError);
addEventListener("hashchange", () => show().catch(showError));
show().catch(showError);
