// The fixes for the cloud's problems. They act on the whole cloud, so no page of a project offers them.

import { cloud, dns, net, storage, UNSCOPED } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { fixActions } from "../../ui/fixes.js";
import { mono } from "../../ui/widgets.js";
import { scheduleForm, togglePause } from "../backups.js";
import { addTarget, listRepositories } from "../backups/targets.js";
import { addNode } from "../overview/nodes.js";
import { removeDisk } from "../storage.js";

const ENCRYPTION_POLL_INTERVAL_MS = 1000;

/** @type {Fix["run"]} */
async function enableEncryption(_, task) {
  const cancellation = new AbortController();
  task.cancel = () => cancellation.abort(new Error("Stopped waiting. The setting is stored."));
  await net.call("Encryption/SetEncryption", { ...UNSCOPED, enabled: true });
  for (;;) {
    const { mode, failure } = await net.call("Encryption/GetEncryption", UNSCOPED);
    if (mode === "ENCRYPTION_MODE_ON") return;
    if (mode === "ENCRYPTION_MODE_OFF") throw new Error(`Encryption stays off. ${failure}`);
    task.report("The nodes are testing their tunnels");
    await new Promise((resolve) => setTimeout(resolve, ENCRYPTION_POLL_INTERVAL_MS));
    cancellation.signal.throwIfAborted();
  }
}

/** It sends two requests, so that the nodes are closed even while one of them is down. */
async function closeAccess() {
  const policy = await net.call("NodeAccess/UpdateAccessPolicy", { ...UNSCOPED, closed: true });
  if (!policy.storage_closed) await net.call("NodeAccess/UpdateAccessPolicy", { ...UNSCOPED, storage_closed: true });
}

/** @type {Fix[]} */
const FIXES = [
  {
    kind: "end_maintenance",
    command: "node maintenance NODE --cancel",
    label: ({ node }) => `End maintenance of ${node}`,
    role: "operator",
    run: ({ node }) => cloud.call("Nodes/SetMaintenance", { node, cancel: true }, { signal: null }),
  },
  {
    kind: "remove_node",
    command: "node remove NAME",
    label: ({ name }) => (name === undefined ? "Remove a node" : `Remove node ${name}`),
    text: () => "Only for a node that is empty or permanently lost. This cannot be undone.",
    role: "operator",
    danger: true,
    fields: [{ name: "name", label: "Node", required: true, blank: "Select one", options: cloud.names("Nodes/ListNodes") }],
    run: ({ name }) => cloud.call("Nodes/RemoveNode", { node: name }, { signal: null }),
    result: ({ message }) => mono(message),
  },
  { kind: "enable_encryption", command: "net encryption enable", label: () => "Enable encryption", run: enableEncryption },
  {
    kind: "close_node_access",
    command: "net access close",
    label: () => "Close node access",
    text: () => "Guests can then no longer reach the nodes, their other networks or storage servers.",
    run: closeAccess,
  },
  {
    kind: "set_uplink",
    command: "net access uplink NODE DEVICE",
    label: ({ node, device }) => `Make ${device} the uplink of ${node}`,
    run: ({ node, device }) => net.call("NodeAccess/UpdateAccessPolicy", { ...UNSCOPED, uplink: { node, interfaces: [device] } }),
  },
  {
    kind: "resume_replication",
    command: "storage replication resume --all",
    label: () => "Resume replication",
    text: () => "This overwrites the replicas that differ, even if they are newer.",
    danger: true,
    async run() {
      const buckets = await storage.list("Buckets/ListBuckets");
      const paused = buckets.filter(({ replication }) => replication?.is_paused);
      for (const { name } of paused) await storage.call("Replications/ResumeReplication", { bucket: name });
    },
  },
  {
    kind: "set_scheme",
    command: "storage scheme SCHEME",
    label: () => "Set storage scheme",
    fields: [{ name: "scheme", label: "Scheme", required: true, options: ["4+2", "2+1", "copies"] }],
    run: ({ scheme }) => storage.call("Placement/SetScheme", { scheme }),
  },
  {
    kind: "reduce_redundancy",
    command: "storage scheme SCHEME --reduce-redundancy",
    label: ({ scheme }) => `Convert to ${scheme}`,
    text: () => "Stored objects will tolerate fewer failures than they do now.",
    danger: true,
    run: ({ scheme }) => storage.call("Placement/SetScheme", { scheme, reduces_redundancy: true }),
  },
  {
    kind: "limit_s3_requests",
    command: "project limit PROJECT --s3-requests LIMIT",
    label: ({ project }) => `Limit project ${project}`,
    run: ({ project, limit }) => storage.call("Budgets/SetBudget", { project, requests_max: limit }),
  },
  {
    kind: "assign_zone",
    command: "dns zone assign ZONE PROJECT",
    label: ({ zone, project }) => `Assign ${zone} to ${project}`,
    run: ({ zone, project }) => dns.call("ProjectZones/AssignZone", { name: zone, project }),
  },
  {
    kind: "unassign_zone",
    command: "dns zone unassign ZONE",
    label: ({ zone }) => `Unassign ${zone}`,
    text: () => "Only operators then manage the zone.",
    run: ({ zone }) => dns.call("ProjectZones/AssignZone", { name: zone }),
  },
  {
    kind: "grant_domain",
    command: "dns domain grant DOMAIN PROJECT",
    label: ({ domain, project }) => `Grant ${domain} to ${project}`,
    role: "operator",
    run: ({ domain, project }) => cloud.call("Domains/GrantDomain", { domain, project }),
  },
];

/** @type {Action} */
const testChannel = {
  label: "Test channel",
  role: "operator",
  fields: [{ name: "name", label: "Channel", required: true, options: cloud.names("Notifications/ListChannels") }],
  command: ({ name }) => photon("notify test", [name]),
  run: ({ name }) => cloud.call("Notifications/TestChannel", { name }),
};

/** @type {(values: Values) => Action} */
function limitNetwork({ project, ...resources }) {
  const entries = Object.entries(resources);
  const limits = entries.map(([resource, limit]) => ({ resource, limit: Number(limit) }));
  const flags = Object.fromEntries(entries.map(([resource, limit]) => [`${resource.replaceAll("_", "-")}s`, limit]));
  return {
    label: `Limit project ${project}`,
    role: "admin",
    command: () => photon("project limit", [project], flags),
    run: () => net.call("Projects/LimitProject", { project, limits }),
  };
}

/**
 * The kinds that have a form of their own.
 * @type {{kind: string, form: (values: Values) => Action}[]}
 */
const FORMS = [
  { kind: "add_backup_target", form: () => addTarget },
  { kind: "add_backup_schedule", form: () => scheduleForm(listRepositories) },
  { kind: "resume_backups", form: ({ name }) => togglePause({ name, paused: true }) },
  { kind: "add_voter", form: () => addNode(true) },
  { kind: "remove_disk", form: ({ disk }) => ({ ...removeDisk(disk), label: "Remove disk" }) },
  { kind: "test_channel", form: () => testChannel },
  { kind: "limit_network", form: limitNetwork },
];

/** @type {(problem: Cloud.Problem) => Action[]} */
export function problemFixes(problem) {
  const fixes = FIXES.map((fix) => ({ ...fix, role: fix.role ?? "admin", isGlobal: true }));
  // A voter of an earlier release sends no `fixes`.
  return (problem.fixes ?? []).flatMap(
    (suggestion) =>
      FORMS.find(({ kind }) => kind === suggestion.kind)?.form(suggestion.arguments) ?? fixActions(fixes, suggestion),
  );
}
