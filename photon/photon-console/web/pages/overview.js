// The state of the whole cloud: capacity, load, problems, nodes and services.

import { cloud, storage, UNSCOPED, vm } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { bytes, count, date, MIB, sum } from "../lib/format.js";
import { chart, record } from "../ui/chart.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { badge, card, link, meter, mono, secrets } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";

const INSPECTED_NODES_MAX = 16;
const INSPECTION_TIMEOUT_MS = 4000;

/** @type {Map<string, Resource>} */
const lastInspections = new Map();
/** @param {number} value */
const percent = (value) => `${Math.round(value)}%`;
const diagnose = () => cloud.call("Nodes/Diagnose");

/** @type {(node: Resource) => Promise<Resource>} */
async function inspect(node) {
  const rpc = `Nodes/InspectNode${node.address ? `?node=${encodeURIComponent(node.name)}` : ""}`;
  const now = await cloud.call(rpc, {}, { signal: AbortSignal.timeout(INSPECTION_TIMEOUT_MS) }).catch(() => undefined);
  if (!now) return { ...node, isDown: true };
  const before = lastInspections.get(node.name) ?? now;
  lastInspections.set(node.name, now);
  const cpu = (100 * (now.cpu_busy_ticks - before.cpu_busy_ticks)) / (now.cpu_ticks - before.cpu_ticks);
  return { ...node, ...now, cpu, memory: 100 * (1 - now.memory_available_bytes / now.memory_bytes) };
}

async function loadNodes() {
  const listed = await cloud.list("Nodes/ListNodes");
  const all = listed.length ? listed : [{ name: "this node", voter: true }];
  const nodes = await Promise.all(all.map((node, index) => (index < INSPECTED_NODES_MAX ? inspect(node) : node)));
  const [cpu, memory] = ["cpu", "memory"].map((metric) =>
    record(metric, Object.fromEntries(nodes.filter((node) => node[metric] >= 0).map((node) => [node.name, node[metric]]))),
  );
  return { nodes, cpu, memory };
}

/** @type {(node: Resource, label: string, rpc: string, text: string) => Action} */
const switchNode = ({ name }, label, rpc, text) => ({
  label,
  subject: name,
  role: "admin",
  text,
  fields: [{ name: "cancel", label: "Return the node to service instead", type: "checkbox" }],
  command: (input) => photon(`node ${label.toLowerCase()}`, [name], input),
  run: (input) => cloud.call(rpc, { node: name, ...input }, { signal: null }),
  result: ({ message }) => mono(message),
});

/** @type {Action} */
const addNode = {
  label: "Add node",
  role: "admin",
  fields: [{ name: "voter", label: "Voter", type: "checkbox", hint: "Three voters tolerate one failure." }],
  command: (input) => photon("token create", [], { join: true, ...input }),
  run: (input) => cloud.call("Tokens/CreateJoinToken", input),
  result: ({ token }) => secrets({ "Run on the new node": photon("up", [], { join: token }) }),
};

/** @param {Resource[]} nodes */
const nodeTable = (nodes) =>
  table(nodes, {
    noun: "nodes",
    heading: "Nodes",
    actions: [nodes[0].address && addNode],
    columns: {
      Name: (node) => node.name,
      State: (node) => (node.isDown ? badge("no answer", "bad") : node.unix_ms && badge("up", "good")),
      Address: (node) => mono(node.address),
      Role: (node) => (node.voter ? "voter" : "worker"),
      Memory: (node) =>
        node.memory_bytes && meter("Memory", node.memory_bytes - node.memory_available_bytes, node.memory_bytes, bytes),
      Disk: (node) => node.disk_bytes && meter("Disk", node.disk_bytes - node.disk_free_bytes, node.disk_bytes, bytes),
    },
    rowActions: (node) =>
      node.address
        ? [
            switchNode(node, "Maintenance", "Nodes/SetMaintenance", "Prepares the node for a reboot."),
            switchNode(node, "Drain", "Nodes/DrainNode", "Moves its instances and data to the other nodes."),
          ]
        : [],
  });

/** @param {Resource[]} hosts */
function computeCapacity(hosts) {
  /** @type {(title: string, field: string, format: (value: number) => string) => Content} */
  const tile = (title, field, format) =>
    card(
      title,
      meter(
        title,
        sum(hosts, (host) => host.reserved?.[field]),
        sum(hosts, (host) => host.capacity?.[field]),
        format,
      ),
    );
  return [
    card("Instances", link(html`<b>${sum(hosts, (host) => host.instances)}</b> in all projects`, "instances")),
    tile("vCPUs allocated", "cpus", count),
    tile("Memory allocated", "memory_mib", (mib) => bytes(mib * MIB)),
  ];
}

/** @param {Resource[]} disks */
function storageCapacity(disks) {
  const used = sum(disks, (disk) => disk.used_bytes);
  return card("Object storage", meter("Object storage", used, used + sum(disks, (disk) => disk.free_bytes), bytes));
}

/** @param {Resource[]} problems */
const problemTable = (problems) =>
  table(problems, {
    noun: "problems",
    heading: "Problems",
    empty: "All checks of photon doctor pass.",
    columns: {
      Level: ({ severity }) => badge(severity, severity === "error" ? "bad" : "warn"),
      Kind: ({ kind }) => kind,
      Where: ({ subject }) => subject,
      Since: ({ since_unix_ms }) => date(since_unix_ms),
      Problem: ({ message }) => message,
      Fix: ({ fix }) => mono(fix),
    },
  });

const Summary = () => html`
  <div class="columns tiles">
    ${live(() => vm.list("Machines/ListMachines", UNSCOPED), computeCapacity)}
    ${live(() => storage.list("Disks/ListDisks"), storageCapacity)}
  </div>
  ${live(() => cloud.list("Problems/ListProblems"), problemTable)}
  ${live(
    loadNodes,
    ({ nodes, cpu, memory }) => html`
    <div class="columns">${chart("CPU usage", cpu, percent, 100)}${chart("Memory usage", memory, percent, 100)}</div>
    ${nodeTable(nodes)}`,
  )}`;

/** @param {Resource} backend */
function migration({ service, migration_phase: phase, is_paused, source_records, target_records }) {
  if (phase === "untouched") return ["Not started: ", mono(photon("migrate run", [service]))];
  return (
    phase &&
    html`${badge(is_paused ? `${phase}, paused` : phase, phase === "completed" ? "good" : "warn")}
    <progress aria-label="Records copied" value=${phase === "copying" ? target_records / Math.max(1, source_records) : 1} />
    <small>${count(target_records)} records in FlareDB, ${count(source_records)} in ChainFire</small>`
  );
}

const Services = () =>
  live(diagnose, ({ processes, backends }) => [
    table(processes, {
      noun: "processes",
      heading: "Processes",
      columns: {
        Process: ({ name }) => name,
        Node: ({ node }) => node,
        Health: ({ health, reason }) => badge(health.replace("_", " "), health === "ready" ? "good" : "bad", reason),
        Role: ({ role }) => role,
        Endpoint: ({ endpoint }) => mono(endpoint),
        Version: ({ version }) => version,
      },
    }),
    table(backends, {
      noun: "backends",
      heading: "Metadata backends",
      columns: { Service: ({ service }) => service, "Configured backend": ({ backend }) => backend, Migration: migration },
    }),
  ]);

/** @type {Section} */
export const overview = {
  title: "Overview",
  icon: "layout-dashboard",
  operatorsOnly: true,
  tabs: { summary: ["Summary", Summary], services: ["Services", Services] },
};
