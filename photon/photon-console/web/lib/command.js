// The `photon` command that a form shows.

import { requestProject } from "./state.js";

/** @type {(word: unknown) => string} */
export const quote = (word) => (/^[\w@%+=:,./-]+$/.test(`${word}`) ? `${word}` : `'${`${word}`.replaceAll("'", `'\\''`)}'`);

/**
 * Flags that are empty or false are left out, and an array repeats its flag.
 * @type {(verb: string, operands?: unknown[], flags?: Record<string, unknown>) => string}
 */
export function photon(verb, operands = [], flags = {}) {
  const project = /^(vm|image|net|lb|storage) /.test(verb) && requestProject() !== "default" && requestProject();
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
