// The list of this tab's running and recent actions.

import { asApiError } from "../lib/http.js";
import { refresh, state, update } from "../lib/state.js";
import { html } from "../vendor/preact.js";
import { badge } from "./widgets.js";

const FINISHED_MAX = 30;
const TONES = /** @type {const} */ ({ running: "warn", done: "good", failed: "bad" });

/** @type {<T>(title: string, closeDialog: () => void, work: (task: Task) => Promise<T>) => Promise<T>} */
export async function runTask(title, closeDialog, work) {
  /** @param {Partial<Task>} changes */
  function change(changes) {
    Object.assign(task, changes);
    update();
  }
  /** @type {Task} */
  const task = {
    title,
    state: "running",
    message: "",
    report: (message, fraction) => change({ message, fraction }),
    detach() {
      closeDialog();
      refresh();
    },
  };
  update({ tasks: [task, ...state.tasks.filter((other, index) => other.state === "running" || index < FINISHED_MAX)] });
  try {
    const result = await work(task);
    change({ state: "done", message: "" });
    return result;
  } catch (error) {
    change({ state: "failed", message: asApiError(error).message });
    throw error;
  } finally {
    // The collapsed list shows the latest outcome.
    update({ tasks: state.tasks.toSorted((a, b) => Number(b === task) - Number(a === task)) });
    refresh();
  }
}

/** @type {(task: Task) => Content} */
export const progress = ({ title, fraction, message, cancel }) => html`<div class="progress">
  ${fraction ? html`<progress aria-label=${title} value=${fraction} />` : html`<progress key="busy" aria-label=${title} />`}
  <small>${message}</small>
  ${cancel && html`<button type="button" onClick=${cancel}>Abort</button>`}
</div>`;

/** @type {(task: Task) => Content} */
const row = (task) => html`<div class="task">
  ${badge(task.state, TONES[task.state])}<span>${task.title}</span>
  ${task.state === "running" ? progress(task) : html`<small class="error">${task.message}</small>`}
</div>`;

export function taskList() {
  const running = state.tasks.filter((task) => task.state === "running");
  const [latest, ...earlier] = state.tasks.filter((task) => task.state !== "running");
  return html`<aside class="tasks" aria-label="Tasks" hidden=${!state.tasks.length}>
    ${running.map(row)}
    <div role="status">${latest && row(latest)}</div>
    ${earlier.length > 0 && html`<details><summary>Earlier tasks (${earlier.length})</summary>${earlier.map(row)}</details>`}
  </aside>`;
}
