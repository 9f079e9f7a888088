// Applies one action to several rows.

import { asApiError } from "../lib/http.js";
import { inProject } from "../lib/state.js";
import { html } from "../vendor/preact.js";

const CONCURRENCY = 4;
const LISTED_MAX = 20;

/** @type {(items: string[], separator: string) => string} */
function summarize(items, separator) {
  const omitted = items.length - LISTED_MAX;
  return items.slice(0, LISTED_MAX).join(separator) + (omitted > 0 ? `${separator}and ${omitted} more` : "");
}

/**
 * A failure does not stop the remaining actions.
 * @type {(actions: BoundAction[], describe: (action: BoundAction) => string, input: Values, task: Task) => Promise<void>}
 */
async function runAll(actions, describe, input, task) {
  const pending = [...actions];
  const failures = /** @type {string[]} */ ([]);
  const running = /** @type {Set<Task>} */ (new Set());
  let succeeded = 0;
  task.cancel = () => {
    pending.length = 0;
    running.forEach((part) => part.cancel?.());
  };
  /** @param {BoundAction} action */
  async function runOne(action) {
    const part = { ...task, cancel: undefined, report() {} };
    running.add(part);
    try {
      await inProject(action.project, () => action.run(input, part));
      succeeded++;
    } catch (error) {
      failures.push(`${describe(action)}: ${asApiError(error).message}`);
    }
    running.delete(part);
    task.report(`${succeeded} of ${actions.length} done`, succeeded / actions.length);
  }
  async function work() {
    for (let action; (action = pending.shift());) await runOne(action);
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  if (succeeded < actions.length) throw new Error(`${succeeded} of ${actions.length} succeeded. ${summarize(failures, "; ")}`);
}

/** @type {(actions: BoundAction[], noun: string) => BoundAction} */
function combine(actions, noun) {
  const [first] = actions;
  if (actions.length === 1) return first;
  const projects = [...new Set(actions.map(({ project }) => project))];
  /** @param {BoundAction} action */
  const describe = ({ project, subject = "" }) => (projects.length > 1 ? `${project}/${subject}` : subject);
  const texts = new Set(actions.map(({ text }) => text));
  return {
    ...first,
    subject: `${actions.length} ${noun}${projects.length > 1 ? ` in projects ${summarize(projects, ", ")}` : ""}`,
    isGlobal: first.isGlobal || projects.length > 1,
    text: [`${summarize(actions.map(describe), ", ")}.`, ...texts].join(" "),
    command: (input) => actions.map((action) => inProject(action.project, () => action.command(input))).join("\n"),
    run: (input, task) => runAll(actions, describe, input, task),
    details: actions.map((action) => action.details && [html`<h3>${describe(action)}</h3>`, action.details]),
    result: undefined,
  };
}

/**
 * Returns one action for each label among the rows' bulk actions, with the number of rows that it applies to.
 * @type {(rowActions: BoundAction[], noun: string) => [BoundAction, number][]}
 */
export function bulkActions(rowActions, noun) {
  const labels = new Set(rowActions.filter(({ isBulk }) => isBulk).map(({ label }) => label));
  return [...labels].map((label) => {
    const actions = rowActions.filter((action) => action.label === label);
    return [combine(actions, noun), actions.length];
  });
}
