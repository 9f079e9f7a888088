// Form fields: rendering them, reading them, and finding the one that an error is about.

import { ApiError } from "../lib/http.js";
import { inProject } from "../lib/state.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact.js";

/** @type {Field} */
export const NAME = { name: "name", label: "Name", required: true };

/** @type {(props: {field: Field, project: string, idPrefix: string, error?: ApiError}) => Content} */
export function FormField({ field, project, idPrefix, error }) {
  const { name, label, type, required, options, blank } = field;
  const [choices, setChoices] = useState(Array.isArray(options) ? options : undefined);
  const [loadError, setLoadError] = useState("");
  const ref = useRef(/** @type {HTMLInputElement | null} */ (null));
  const message = error?.field === name ? error.message : loadError;
  useEffect(() => {
    if (typeof options === "function") inProject(project, options).then(setChoices, (failure) => setLoadError(failure.message));
  }, []);
  useLayoutEffect(() => {
    if (!ref.current) return;
    if (field.value !== undefined) Object.assign(ref.current, { [type === "checkbox" ? "checked" : "value"]: field.value });
    ref.current.dispatchEvent(new Event("input", { bubbles: true }));
  }, [choices]);
  useEffect(() => {
    if (error?.field !== name) return;
    ref.current?.closest("details")?.setAttribute("open", "");
    ref.current?.focus();
  }, [error]);

  const id = `${idPrefix}-${name}`;
  const common = { id, ref, required, "data-field": name, "aria-invalid": Boolean(message), "aria-describedby": `${id}-note` };
  let control;
  if (options) {
    const pairs = (choices ?? []).map((choice) => (Array.isArray(choice) ? choice : [choice, choice]));
    // The current value stays selected even if the options do not arrive or lack it.
    if (field.value && !pairs.some(([value]) => value === field.value)) pairs.push([`${field.value}`, `${field.value}`]);
    control = html`<select ...${common} aria-busy=${!choices && !loadError}>
      ${blank && html`<option value="">${blank}</option>`}
      ${pairs.map(([value, text]) => html`<option value=${value}>${text}</option>`)}
    </select>`;
  } else if (type === "textarea") {
    control = html`<textarea ...${common} rows="4" spellcheck=${false} />`;
  } else {
    const kind = type === "files" ? { type: "file", multiple: true } : { type, min: type === "number" ? 0 : undefined };
    control = html`<input ...${common} ...${kind} autocomplete="off" autocapitalize="off" spellcheck=${false} />`;
  }
  const hint = required && choices?.length === 0 ? "There is none yet. Create one first." : field.hint;
  return html`<div class="field ${type} ${required && "required"}">
    <label for=${id}>${label}</label>
    ${control}
    <small id="${id}-note" class=${message && "error"}>${message || hint}</small>
  </div>`;
}

/** @type {(form: HTMLFormElement, field: Field) => HTMLInputElement | null} */
const controlOf = (form, field) => form.querySelector(`[data-field="${field.name}"]`);

/**
 * Empty and hidden fields are undefined, so that requests omit them.
 * @type {(form: HTMLFormElement, fields: Field[]) => Values}
 */
export function readValues(form, fields) {
  /** @type {Values} */
  const values = {};
  for (const field of fields) {
    const control = controlOf(form, field);
    if (!control?.value.trim() || (field.when && !field.when(values))) continue;
    if (field.type === "checkbox") values[field.name] = control.checked;
    else if (field.type === "number") values[field.name] = control.valueAsNumber;
    else if (control.files) values[field.name] = field.type === "file" ? control.files[0] : [...control.files];
    else values[field.name] = /textarea|password/.test(field.type ?? "") || field.options ? control.value : control.value.trim();
  }
  return values;
}

/** @type {(form: HTMLFormElement, fields: Field[]) => ApiError | undefined} */
export function firstInvalid(form, fields) {
  for (const field of fields) {
    const control = controlOf(form, field);
    const message = control?.required && !control.value.trim() ? "This field is required." : control?.validationMessage;
    if (message) return new ApiError({ message, field: field.name });
  }
}

/**
 * Finds the field that an error is about: by the path in its detail, or else by the value that it quotes.
 * @type {(error: ApiError, fields: Field[], values: Values) => string | undefined}
 */
export function blamedField({ code, message, field, detail }, fields, values) {
  if (field || /unavailable|permission_denied|deadline_exceeded|unknown|aborted/.test(code)) return field;
  const shown = fields.filter(({ when }) => !when || when(values));
  const tokens = message.split(/[\s"`,;]+|: /);
  const path = (detail.field ?? "").split(/[.[]/).reverse();
  const named = path.flatMap((part) => shown.filter(({ name, apiNames }) => name === part || apiNames?.includes(part)));
  const found =
    named.at(0) ??
    shown.find(({ name }) => path[0].startsWith(`${name}_`) || path[0] === `${name}s`) ??
    shown.find(({ name }) => tokens.includes(values[name]) || message.includes(`"${values[name]}"`)) ??
    shown.find(({ name }) => shown.length === 1 || (name === "name" && code === "already_exists"));
  return found?.name;
}
