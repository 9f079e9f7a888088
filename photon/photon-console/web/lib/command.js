// The `photon` command that a form shows.

import { currentProject, showsAllProjects, state } from "./state.js";

/** @type {(word: unknown) => string} */
export const quote = (word) => (/^[\w@%+=:,./-]+$/.test(`${word}`) ? `${word}` : `'${`${word}`.replaceAll("'", `'\\''`)}'`);

/**
 * The project is named even if it is `default`, because the user's shell may have selected another.
 * @type {(verb: string) => string | false}
 */
function projectOf(verb) {
  if (verb.startsWith("dns ")) return state.owner;
  return /^(vm|image|net|lb|storage|db) /.test(verb) && !showsAllProjects() && currentProject();
}

/**
 * Flags that are empty or false are left out, and an array repeats its flag.
 * @type {(verb: string, operands?: unknown[], flags?: Record<string, unknown>) => string}
 */
export function photon(verb, operands = [], flags = {}) {
  const project = projectOf(verb);
  const options = Object.entries(/** @type {Values} */ ({ project, ...flags })).flatMap(([name, value]) => {
    if (value === true) return `--${name}`;
    if (value === undefined || value === false || value === "") return [];
    return [value].flat().map((item) => `--${name}${`${item}`.startsWith("-") ? "=" : " "}${quote(item)}`);
  });
  const given = operands.filter((operand) => operand !== undefined);
  const looksLikeFlag = given.some((operand) => `${operand}`.startsWith("-"));
  const words = looksLikeFlag ? [...options, "--", ...given.map(quote)] : [...given.map(quote), ...options];
  return ["photon", verb, ...words].join(" ");
}

/** @type {(amount: number | undefined, suffix: string) => string | undefined} */
export const unit = (amount, suffix) => (amount === undefined ? undefined : `${amount}${suffix}`);
