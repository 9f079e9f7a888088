// Turns the commands that services suggest into actions. No command is run: a known one is replaced by its API calls.

import { photon, quote } from "../lib/command.js";
import { html } from "../vendor/preact.js";
import { button, permitted } from "./widgets.js";

/** Words as a shell reads them, up to the punctuation of the surrounding sentence. */
const COMMAND = /\bphoton ((?:'[^']*'|\\'|,(?! )|[^;`,'])+)/g;
const WORD = /(?:'[^']*'|\\'|[^\s'])+/g;
const VARIABLE = /^[A-Z]+$/;

/** @type {(word: string) => string} */
const unquote = (word) => word.replace(/'([^']*)'|\\(')/g, "$1$2");

/**
 * Returns the words of each command in a message.
 * @type {(message: string) => string[][]}
 */
export const commandsIn = (message) => [...message.matchAll(COMMAND)].map(([, line]) => (line.match(WORD) ?? []).map(unquote));

/**
 * Returns the values of a pattern's variables, if the whole command matches. The page decides the project, so `--project` is
 * ignored.
 * @type {(pattern: string, command: string[]) => Values | undefined}
 */
export function matchCommand(pattern, command) {
  const words = command.at(-2) === "--project" ? command.slice(0, -2) : command;
  const parts = pattern.split(" ");
  const isMatch = parts.length === words.length && parts.every((part, index) => VARIABLE.test(part) || part === words[index]);
  if (!isMatch) return undefined;
  return Object.fromEntries(parts.flatMap((part, index) => (VARIABLE.test(part) ? [[part.toLowerCase(), words[index]]] : [])));
}

/** @type {(fix: Fix, values: Values) => Action} */
export function fixAction({ pattern, label, text, fields = [], run, isGlobal = false, ...rest }, values) {
  return {
    ...rest,
    isGlobal,
    label: label(values),
    text: text?.(values),
    fields: fields.filter(({ name }) => values[name] === name.toUpperCase()),
    command(input) {
      const filled = { ...values, ...input };
      const words = pattern.split(" ").map((part) => (VARIABLE.test(part) ? quote(filled[part.toLowerCase()]) : part));
      return photon(words.join(" "), [], isGlobal ? { project: undefined } : {});
    },
    run: (input, task) => run({ ...values, ...input }, task),
  };
}

/** @type {(fixes: Fix[], commands: string[][]) => Action[]} */
export const fixActions = (fixes, commands) =>
  commands.flatMap((command) =>
    fixes.flatMap((fix) => {
      const values = matchCommand(fix.pattern, command);
      return values ? fixAction(fix, values) : [];
    }),
  );

/**
 * Returns false if the user may apply none of the fixes.
 * @type {(actions: Actions) => Content}
 */
export function fixButtons(actions) {
  const allowed = permitted(actions);
  return allowed.length > 0 && html`<div class="fixes">${allowed.map((action) => button(action, true))}</div>`;
}
