// Header and path rewrites, which listeners and routes share.

import { lines } from "../../lib/format.js";
import { ApiError } from "../../lib/http.js";
import { mono } from "../../ui/widgets.js";

const SIDES = { request: "Request headers", response: "Response headers" };

/** @param {Lb.HeaderRule} rule */
const ruleText = ({ name, value }) => (value === undefined ? `-${name}` : `${name}: ${value}`);

/** @type {(rewrite: Lb.Rewrite | undefined, side: string) => Lb.HeaderRule[]} */
const headerRules = (rewrite, side) => (side === "request" ? rewrite?.request_headers : rewrite?.response_headers) ?? [];

/** @type {(current?: Lb.Rewrite) => Field[]} */
export const rewriteFields = (current) => [
  {
    name: "strip_path_prefix",
    label: "Strip path prefix",
    value: current?.strip_path_prefix,
    hint: "Such as /api.",
    advanced: true,
  },
  ...Object.entries(SIDES).map(([side, label]) => ({
    name: side,
    label,
    type: /** @type {const} */ ("textarea"),
    value: headerRules(current, side).map(ruleText).join("\n"),
    hint: "One per line. “Name: value” sets a header and “-Name” removes it.",
    advanced: true,
  })),
];

/** @param {Values} input */
export function rewriteFlags(input) {
  /** @type {Values} */
  const flags = { "strip-prefix": input.strip_path_prefix };
  for (const side of Object.keys(SIDES)) {
    flags[`set-${side}-header`] = lines(input[side]).filter((line) => !line.startsWith("-"));
    flags[`remove-${side}-header`] = lines(input[side]).flatMap((line) => (line.startsWith("-") ? line.slice(1) : []));
  }
  return flags;
}

/** @param {Values} input */
export function rewriteSpec(input) {
  if (!input.strip_path_prefix && !input.request && !input.response) return undefined;
  const [request_headers, response_headers] = Object.keys(SIDES).map((field) =>
    lines(input[field]).map((line) => {
      const match = /^-(.+)|^([^:]+):\s*(.*)/.exec(line);
      if (!match) throw new ApiError({ field, message: `Expected “Name: value” or “-Name”, found “${line}”.` });
      return { name: match[1] ?? match[2], value: match[3] };
    }),
  );
  return { request_headers, response_headers, strip_path_prefix: input.strip_path_prefix };
}

/** @param {{rewrite?: Lb.Rewrite}} owner */
export const rewriteSummary = ({ rewrite }) =>
  rewrite &&
  mono([
    ...(rewrite.strip_path_prefix ? [`strip ${rewrite.strip_path_prefix}`] : []),
    ...Object.keys(SIDES).flatMap((side) => headerRules(rewrite, side).map((rule) => `${side} ${ruleText(rule)}`)),
  ]);
