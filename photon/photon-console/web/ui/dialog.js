// The dialog of an action: its fields, its equivalent command, its progress and its result.

import { asApiError } from "../lib/http.js";
import { href, inProject, route, state, update } from "../lib/state.js";
import { html, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { blamedField, firstInvalid, FormField, readValues } from "./fields.js";
import { fileBanner, fileOf } from "./files.js";
import { progress, runTask } from "./tasks.js";
import { copyable, permitted } from "./widgets.js";

/** @typedef {Event & {currentTarget: HTMLFormElement}} FormEvent */

/** @type {(action: BoundAction) => string} */
function titleOf({ label, subject, project, isGlobal }) {
  const title = [label, subject].filter(Boolean).join(": ");
  return isGlobal ? title : `${title} in project ${project}`;
}

/**
 * Only the dialog of a fix, which is open above another, has `onClose`.
 * @type {(props: {action: BoundAction, onClose?: () => void}) => Content}
 */
export function Dialog({ action, onClose }) {
  const { fields = [], label, project } = action;
  const title = titleOf(action);
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [values, setValues] = useState({});
  const [{ task, error, result }, setStatus] = useState(
    /** @type {{task?: Task, error?: import("../lib/http.js").ApiError, result?: Content}} */ ({}),
  );
  const [fix, setFix] = useState(/** @type {BoundAction | undefined} */ (undefined));
  const idPrefix = onClose ? "fix" : "field";
  const dismiss = onClose ?? (() => state.action === action && update({ action: undefined }));
  const close = () => dialog.current?.close();
  useLayoutEffect(() => dialog.current?.showModal(), []);

  /** @param {FormEvent} event */
  async function submit(event) {
    event.preventDefault();
    if (task) return;
    const [input, invalid] = [readValues(event.currentTarget, fields), firstInvalid(event.currentTarget, fields)];
    if (invalid) return setStatus({ error: invalid });
    const origin = location.hash;
    try {
      const returned = await runTask(title, close, (started) => {
        setStatus({ task: started });
        return inProject(project, () => action.run(input, started));
      });
      if (action.nextStep) return update({ action: { project, isGlobal: action.isGlobal, ...action.nextStep(returned) } });
      const content = inProject(project, () => action.result?.(returned));
      if (content) return setStatus({ result: content });
      if (action.next && location.hash === origin && route().parameters.id) location.hash = href(action.next);
      close();
    } catch (thrown) {
      const failure = asApiError(thrown);
      failure.field = blamedField(failure, fields, input);
      setStatus({ error: failure });
    }
  }

  const shown = fields.filter((field) => !field.when || field.when(values));
  const command = inProject(project, () => action.command({ ...placeholders(shown), ...values }));
  /** @param {boolean} advanced */
  const group = (advanced) => html`<div class="fields">
    ${shown.map((field) => Boolean(field.advanced) === advanced && html`<${FormField} key=${field.name} field=${field} project=${project} idPrefix=${idPrefix} error=${error} />`)}
  </div>`;
  const fixes = inProject(project, () => permitted((error?.detail.fix && action.fixes?.(error.detail.fix)) || []));
  const form = html`<form noValidate onSubmit=${submit}
    onInput=${(/** @type {FormEvent} */ event) => setValues(readValues(event.currentTarget, fields))}>
    ${group(false)}
    ${shown.some((field) => field.advanced) && html`<details><summary>More options</summary>${group(true)}</details>`}
    ${copyable("Equivalent command", command)}
    <footer>
      ${error && !error.field && html`<p class="banner bad" role="alert">${error.message}</p>`}
      ${task && progress(task)}
      ${fixes.map((offered) => html`<button type="button" onClick=${() => setFix(offered)}>${offered.label}</button>`)}
      <button type="button" autofocus=${!fields.length} onClick=${close}>${task ? "Run in background" : "Cancel"}</button>
      <button type="submit" class="primary ${action.danger && "danger"}" aria-disabled=${Boolean(task)}>${label}</button>
    </footer>
  </form>`;
  const isEdit = /^(Edit|Delete|Resize|Rename|Remove|Detach|Stop)/.test(label);
  // Within the form, the buttons of a table among the details would submit it.
  const question = html`<div class="stack">${isEdit && fileBanner(action.file ?? fileOf(route().parameters.id))}${action.text && html`<p>${action.text}</p>`}${action.details}${form}</div>`;
  return html`<dialog ref=${dialog} aria-labelledby="${idPrefix}-dialog-title" onClose=${dismiss}>
    <h2 id="${idPrefix}-dialog-title">${title}</h2>
    ${result ? html`<div class="stack" role="status">${result}<footer><button onClick=${close}>Close</button></footer></div>` : question}
  </dialog>
  ${fix && html`<${Dialog} action=${fix} onClose=${() => setFix(undefined)} />`}`;
}

/**
 * The list of interruptions, above the dialog of the action that causes them.
 * @type {(props: NonNullable<typeof state.question>) => Content}
 */
export function Question({ lines, answer }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return html`<dialog ref=${dialog} role="alertdialog" aria-labelledby="question-title" onClose=${() => answer(false)}>
    <h2 id="question-title">This interrupts</h2>
    <div class="stack">
      <ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>
      <footer>
        <button type="button" autofocus onClick=${() => answer(false)}>Cancel</button>
        <button type="button" class="primary danger" onClick=${() => answer(true)}>Continue</button>
      </footer>
    </div>
  </dialog>`;
}

/**
 * What the command shows for required fields that are still empty.
 * @type {(fields: Field[]) => Values}
 */
function placeholders(fields) {
  const entries = fields
    .filter((field) => field.required)
    .map(({ name, type }) => {
      const word = name.toUpperCase();
      return [name, type === "file" ? { name: word } : type === "files" ? [{ name: word }] : word];
    });
  return Object.fromEntries(entries);
}

/** @type {(subject: string, command: string, run: Action["run"], more?: Partial<Action>) => Action} */
export const deletion = (subject, command, run, more) => ({
  label: "Delete",
  subject,
  danger: true,
  isBulk: true,
  text: "This cannot be undone.",
  command: () => command,
  run,
  ...more,
});
