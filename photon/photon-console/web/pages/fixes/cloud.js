// The fixes for the cloud's problems. Match them only against `Problem.fix`: messages can quote the text of project members.

import { cloud, dns, net, storage, UNSCOPED } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { commandsIn, fixActions, matchCommand } from "../../ui/fixes.js";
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
    pattern: "node maintenance NODE --cancel",
    label: ({ node }) => `End maintenance of ${node}`,
    role: "operator",
    run: ({ node }) => cloud.call("Nodes/SetMaintenance", { node, cancel: true }, { signal: null }),
  },
  {
    pattern: "node remove NAME",
    label: ({ name }) => (name === "NAME" ? "Remove a node" : `Remove node ${name}`),
    text: () => "Only for a node that is empty or permanently lost. This cannot be undone.",
    role: "operator",
    danger: true,
    fields: [{ name: "name", label: "Node", required: true, blank: "Select one", options: cloud.names("Nodes/ListNodes") }],
    run: ({ name }) => cloud.call("Nodes/RemoveNode", { node: name }, { signal: null }),
    result: ({ message }) => mono(message),
  },
  // Nodes of an earlier release suggest `on`.
  ...["enable", "on"].map((verb) => ({
    pattern: `net encryption ${verb}`,
    label: () => "Enable encryption",
    run: enableEncryption,
  })),
  {
    pattern: "net access close",
    label: () => "Close node access",
    text: () => "Guests can then no longer reach the nodes, their other networks or storage servers.",
    run: closeAccess,
  },
  {
    pattern: "net access uplink NODE DEVICE",
    label: ({ node, device }) => `Make ${device} the uplink of ${node}`,
    run: ({ node, device }) => net.call("NodeAccess/UpdateAccessPolicy", { ...UNSCOPED, uplink: { node, interfaces: [device] } }),
  },
  {
    pattern: "storage replication resume --all",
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
    pattern: "storage scheme SCHEME",
    label: () => "Set storage scheme",
    fields: [{ name: "scheme", label: "Scheme", required: true, options: ["4+2", "2+1", "copies"] }],
    run: ({ scheme }) => storage.call("Placement/SetScheme", { scheme }),
  },
  {
    pattern: "storage scheme SCHEME --reduce-redundancy",
    label: ({ scheme }) => `Convert to ${scheme}`,
    text: () => "Stored objects will tolerate fewer failures than they do now.",
    danger: true,
    run: ({ scheme }) => storage.call("Placement/SetScheme", { scheme, reduces_redundancy: true }),
  },
  {
    pattern: "project limit PROJECT --s3-requests LIMIT",
    label: ({ project }) => `Limit project ${project}`,
    run: ({ project, limit }) => storage.call("Budgets/SetBudget", { project, requests_max: limit }),
  },
  {
    pattern: "dns zone assign ZONE PROJECT",
    label: ({ zone, project }) => `Assign ${zone} to ${project}`,
    run: ({ zone, project }) => dns.call("ProjectZones/AssignZone", { name: zone, project }),
  },
  {
    pattern: "dns zone unassign ZONE",
    label: ({ zone }) => `Unassign ${zone}`,
    text: () => "Only operators then manage the zone.",
    run: ({ zone }) => dns.call("ProjectZones/AssignZone", { name: zone }),
  },
  {
    pattern: "dns domain grant DOMAIN PROJECT",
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

/**
 * The commands that have a form of their own, by pattern.
 * @type {Record<string, (values: Values) => Action>}
 */
const FORMS = {
  "backup target add NAME LOCATION": () => addTarget,
  "backup schedule NAME": () => scheduleForm(listRepositories),
  "backup resume NAME": ({ name }) => togglePause({ name, paused: true }),
  "token create --join --voter": () => addNode(true),
  "storage disk remove DISK": ({ disk }) => ({ ...removeDisk(disk), label: "Remove disk" }),
  "notify test": () => testChannel,
};

/**
 * PrismNET suggests any number of limits in one command, which no pattern can express.
 * @type {(command: string[]) => Action[]}
 */
function networkLimits([group, verb, project, ...options]) {
  const pairs = [...options.join(" ").matchAll(/--([\w-]+-(?:connection|packet))s (\d+)/g)];
  if (group !== "project" || verb !== "limit" || !pairs.length || options.length !== 2 * pairs.length) return [];
  const limits = pairs.map(([, name, limit]) => ({ resource: name.replaceAll("-", "_"), limit: Number(limit) }));
  const flags = Object.fromEntries(pairs.map(([, name, limit]) => [`${name}s`, limit]));
  return [
    {
      label: `Limit project ${project}`,
      role: "admin",
      command: () => photon("project limit", [project], flags),
      run: () => net.call("Projects/LimitProject", { project, limits }),
    },
  ];
}

/** @type {(command: string[]) => Action[]} */
const formsFor = (command) =>
  Object.entries(FORMS).flatMap(([pattern, form]) => {
    const values = matchCommand(pattern, command);
    return values ? form(values) : [];
  });

/** @type {(problem: Cloud.Problem) => Action[]} */
export function problemFixes(problem) {
  const commands = commandsIn(problem.fix);
  const fixes = FIXES.map((fix) => ({ ...fix, role: fix.role ?? "admin", isGlobal: true }));
  return [...commands.flatMap(formsFor), ...commands.flatMap(networkLimits), ...fixActions(fixes, commands)];
}
