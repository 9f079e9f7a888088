// Turns the fixes that services suggest into actions. Only a fix's kind selects the action, and an unknown kind has none.

import { photon, quote } from "../lib/command.js";
import { html } from "../vendor/preact.js";
import { button, permitted } from "./widgets.js";

const VARIABLE = /^[A-Z_]+$/;

/** @type {(fix: Fix, values: Values) => Action} */
function fixAction({ command, label, text, fields = [], run, isGlobal = false, ...rest }, values) {
  return {
    ...rest,
    isGlobal,
    label: label(values),
    text: text?.(values),
    fields: fields.filter(({ name }) => values[name] === undefined),
    command(input) {
      const filled = { ...values, ...input };
      const words = command.split(" ").map((word) => (VARIABLE.test(word) ? quote(filled[word.toLowerCase()]) : word));
      return photon(words.join(" "), [], isGlobal ? { project: undefined } : {});
    },
    run: (input, task) => run({ ...values, ...input }, task),
  };
}

/** @type {(fix: Fix, values: Values) => boolean} */
function isComplete({ command, fields = [] }, values) {
  const variables = command.split(" ").filter((word) => VARIABLE.test(word));
  return variables
    .map((word) => word.toLowerCase())
    .every((name) => name in values || fields.some((field) => field.name === name));
}

/**
 * Returns the action for a suggestion, if its kind is one of `fixes` and the dialog can ask for each absent argument.
 * @type {(fixes: Fix[], suggestion: SuggestedFix | undefined) => Action[]}
 */
export function fixActions(fixes, suggestion) {
  const fix = fixes.find(({ kind }) => kind === suggestion?.kind);
  const values = suggestion?.arguments ?? {};
  return fix && isComplete(fix, values) ? [fixAction(fix, values)] : [];
}

/**
 * Returns false if the user may apply none of the fixes.
 * @type {(actions: Actions) => Content}
 */
export function fixButtons(actions) {
  const allowed = permitted(actions);
  return allowed.length > 0 && html`<div class="fixes">${allowed.map((action) => button(action, true))}</div>`;
}
