// Buttons that do something to the cluster. Each shows the command that does the same, asks before what costs
// something, and says what came of it.

import { commandOf } from "./actions.js";
import { Failure, may, send } from "./api.js";
import { fill, make, say } from "./dom.js";

/** @import { Action } from './actions.js' */

/** How long the button that copies says that it has. */
const COPIED_MS = 1_500;

/**
 * A button with its command.
 *
 * @param {Action} action
 * @param {object} [options]
 * @param {boolean} [options.isShort] whether the command is left to the question and the title
 * @param {() => void} [options.after] is told when it was done
 */
export function doing(action, options = {}) {
  const result = make("p", { class: "result", role: "status" });
  const isAllowed = may(action.role);
  const button = make(
    "button",
    { type: "button", class: action.kind ?? "do", title: commandOf(action), click: press },
    action.label,
  );
  if (!isAllowed) {
    button.disabled = true;
    say(result, `Requires the ${action.role} role.`);
  }
  async function press() {
    const question = action.question?.();
    if (question && !(await isSure(action, action.label, question, command(commandOf(action))))) return;
    button.disabled = true;
    result.className = "result";
    say(result, "In progress…");
    try {
      const reply = await (await submit(action))?.json();
      say(result, "");
      if (!reply) return;
      told([action.done(reply), ...(reply.notes ?? [])].join(" "));
      options.after?.();
    } catch (error) {
      const text = failureText(error);
      // After a change of version, this button is replaced, and its message with it.
      const isOutdated = action.query?.expect !== undefined && error instanceof Failure && error.status === 409;
      const isReplaced = isOutdated || !result.isConnected;
      result.classList.add("bad");
      say(result, isReplaced ? "" : text);
      if (isReplaced) told(text, "bad");
    } finally {
      button.disabled = false;
    }
  }
  return make("div", { class: "doing" }, button, options.isShort ? null : command(commandOf(action)), result);
}

/** @param {unknown} error */
function failureText(error) {
  if (!(error instanceof Failure)) return `Failed: ${error instanceof Error ? error.message : error}`;
  if (error.isUnreachable) return `No reply: ${error.message}. The change may have been made.`;
  return `Failed: ${error.message}`;
}

/**
 * Sends an action's request. If the node objects to its consequences, shows them and asks whether to
 * force it.
 *
 * @param {Action} action
 * @returns {Promise<Response | undefined>} undefined if the operator declines
 */
async function submit(action) {
  const { method, path, query, body } = action;
  try {
    return await send(method, path, { query, body });
  } catch (error) {
    if (!(error instanceof Failure && error.code === "needs-force")) throw error;
    const isForced = await isSure({ ...action, kind: "harm" }, `${action.label} anyway`, error.message);
    return isForced ? send(method, path, { query: { ...query, force: true }, body }) : undefined;
  }
}

/** How long it is told what came of an action. */
const TOLD_MS = 12_000;

/**
 * Tells what came of an action, over the page: what was changed often takes its own button away.
 *
 * @param {string} text
 * @param {'' | 'bad'} [tone]
 */
function told(text, tone = "") {
  const place = document.getElementById("told");
  const line = make("p", { class: `card ${tone}` }, text);
  place?.append(line);
  setTimeout(() => line.remove(), TOLD_MS);
}

/**
 * A text of the node's, with its commands as such.
 *
 * @param {string} text
 * @returns {(string | HTMLElement)[]}
 */
export function prose(text) {
  return text.split("`").map((part, place) => (place % 2 === 0 ? part : make("code", {}, part)));
}

/**
 * A command that can be copied.
 *
 * @param {string} text
 */
export function command(text) {
  const code = make("code", {}, text);
  const copy = make(
    "button",
    { type: "button", class: "copy", "aria-label": `Copy ${text}`, click: press },
    "Copy",
  );
  async function press() {
    say(copy, (await isCopied(code)) ? "Copied" : "Press Ctrl-C");
    setTimeout(() => say(copy, "Copy"), COPIED_MS);
  }
  return make("span", { class: "command" }, code, copy);
}

/**
 * Copies an element's text. Browsers have a clipboard for pages only over HTTPS and on this machine itself:
 * elsewhere the text is marked, and copied from there if the browser does that.
 *
 * @param {HTMLElement} element
 */
async function isCopied(element) {
  if (navigator.clipboard) {
    const copied = navigator.clipboard.writeText(element.textContent ?? "");
    if (
      await copied.then(
        () => true,
        () => false,
      )
    )
      return true;
  }
  const selection = getSelection();
  selection?.selectAllChildren(element);
  return document.execCommand("copy");
}

/**
 * Asks whether something is really to be done.
 *
 * @param {Action} action
 * @param {string} label
 * @param {string} consequences one on each line
 * @param {HTMLElement} [equivalent] the command
 * @returns {Promise<boolean>}
 */
function isSure(action, label, consequences, equivalent) {
  const no = make("button", { value: "no", autofocus: true }, "Cancel");
  const yes = make("button", { value: "yes", class: action.kind === "harm" ? "harm" : "do" }, label);
  const title = make("h2", { id: "question" }, `${label}?`);
  // The dialog may have opened under the second click of a double click.
  const click = (/** @type {MouseEvent} */ event) => void (event.detail > 1 && event.preventDefault());
  const buttons = make("form", { method: "dialog", class: "row", click }, no, yes);
  const dialog = make("dialog", { "aria-labelledby": "question" });
  fill(dialog, title, ...consequences.split("\n").map((line) => make("p", {}, line)), equivalent, buttons);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
  });
}
