// What the loss of nodes would do, as `photon node check` says it.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { badge, copyable, heading, link } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

/** @param {string} outcome */
function outcomeBadge(outcome) {
  const tone = ["unaffected", "failing_over"].includes(outcome) ? "good" : "bad";
  return badge(outcome.replace("_", " "), outcome === "unknown" ? "warn" : tone);
}

/**
 * The rows have no `name`, by which the table would sort them.
 * @type {(check: Cloud.NodeCheck) => (Partial<Cloud.Impact> & {resource?: string})[]}
 */
const impactRows = ({ kinds, impacts }) =>
  kinds.flatMap(({ kind, outcome }) => {
    const affected = impacts.filter((impact) => impact.kind === kind);
    return affected.length ? affected.map(({ name, ...impact }) => ({ ...impact, resource: name })) : [{ kind, outcome }];
  });

/** @param {Cloud.NodeCheck} check */
const showCheck = (check) => [
  html`<p>${check.is_safe ? badge("Everything keeps working", "good") : badge("Some resources are unavailable, lost or unknown", "bad")}</p>`,
  check.absent_nodes.length > 0 &&
    html`<p>Also counted as off, being down or in maintenance: ${check.absent_nodes.join(", ")}</p>`,
  table(impactRows(check), {
    noun: "resources",
    key: ({ kind, id, resource, reason }) => `${kind} ${id} ${resource} ${reason}`,
    columns: {
      Kind: ({ kind }) => kind,
      Outcome: ({ outcome = "" }) => outcomeBadge(outcome),
      Project: ({ project }) => project,
      Name: ({ resource }) => resource,
      Why: ({ reason }) => reason,
    },
  }),
];

/** @type {(selected: string[], nodes: Cloud.Node[]) => Content} */
function otherNodes(selected, nodes) {
  const others = nodes.filter(({ name }) => !selected.includes(name));
  const links = others.map(({ name }) => [" ", link(name, "overview/failure", { id: [...selected, name].join() })]);
  return others.length > 0 && html`<p>Also without:${links}</p>`;
}

/** @type {Page} */
export function NodeFailure({ id }) {
  const nodes = id.split(",");
  return [
    heading(`Without ${nodes.join(" and ")}`),
    live(
      () => cloud.list("Nodes/ListNodes"),
      (all) => otherNodes(nodes, all),
    ),
    live(() => cloud.call("NodeChecks/CheckNodes", { nodes }), showCheck, [id]),
    copyable("Command", photon("node check", nodes)),
  ];
}

export const tolerance = () =>
  live(
    () => cloud.call("NodeChecks/GetTolerance", {}),
    ({ failures, summary }) => html`<p class=${failures > 0 ? "banner" : "banner warn"}>${summary}</p>`,
  );
