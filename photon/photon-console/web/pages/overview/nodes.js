// The cloud's nodes: their health, their load, and the actions on them.

import { cloud, UNSCOPED, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { bytes, percent } from "../../lib/format.js";
import { chart, LINES_MAX, record } from "../../ui/chart.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { historyCharts, plot } from "../../ui/usage.js";
import { badge, link, meter, mono, secrets } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { tolerance } from "./failures.js";

const INSPECTED_NODES_MAX = 16;
const INSPECTION_TIMEOUT_MS = 4000;
/** Problems whose subject is PROJECT/NAME, which a user may name like a node. */
const RESOURCE_KINDS = [
  "access-key",
  "address-pool",
  "broken-reference",
  "certificate-renewal",
  "instance-crash",
  "instance-failed",
  "project",
  "public-port",
  "site-certificate",
  "site-down",
  "site-port",
];

/**
 * A node, with its figures if it was inspected.
 * @typedef {Partial<Cloud.Node> & {name: string, report?: Cloud.Inspection, isDown?: boolean, cpu?: number, memory?: number}} NodeRow
 */

/** @type {Map<string, Cloud.Inspection>} */
const lastReports = new Map();
/** The nodes that PlasmaVMC listed last. */
let computeNodes = /** @type {string[]} */ ([]);

/** @type {(node: NodeRow) => Promise<NodeRow>} */
async function inspect(node) {
  const options = { node: node.address && node.name, signal: AbortSignal.timeout(INSPECTION_TIMEOUT_MS) };
  const report = await cloud.call("Nodes/InspectNode", {}, options).catch(() => undefined);
  if (!report) return { ...node, isDown: true };
  const before = lastReports.get(node.name) ?? report;
  lastReports.set(node.name, report);
  /** @param {"cpu_busy_ticks" | "cpu_ticks"} counter */
  const increase = (counter) => Number(report[counter]) - Number(before[counter]);
  const cpu = (100 * increase("cpu_busy_ticks")) / increase("cpu_ticks");
  const memory = 100 * (1 - Number(report.memory_available_bytes) / Number(report.memory_bytes));
  return { ...node, report, cpu, memory };
}

async function loadNodes() {
  const listed = await cloud.list("Nodes/ListNodes");
  /** @type {NodeRow[]} */
  const all = listed.length ? listed : [{ name: "this node", voter: true }];
  const signal = AbortSignal.timeout(INSPECTION_TIMEOUT_MS);
  const [nodes, hosts, problems] = await Promise.all([
    Promise.all(all.map((node, index) => (index < INSPECTED_NODES_MAX ? inspect(node) : node))),
    vm.call("Machines/ListMachines", UNSCOPED, { signal }).catch(() => undefined),
    cloud.call("Problems/ListProblems", {}, { signal }).then(
      (response) => response.problems,
      () => [],
    ),
  ]);
  computeNodes = hosts?.machines.map(({ name }) => name) ?? computeNodes;
  // Only compute nodes keep a history. The figures of the others are collected in this tab.
  const others = nodes.filter((node) => (node.address ? !computeNodes.includes(node.name) : computeNodes.length === 0));
  /** @param {"cpu" | "memory"} metric */
  function history(metric) {
    const samples = others.map((node) => /** @type {const} */ ([node.name, node[metric] ?? NaN]));
    return record(metric, Object.fromEntries(samples.filter(([, value]) => value >= 0)));
  }
  return { nodes, problems, recent: others.length > 0 && { cpu: history("cpu"), memory: history("memory") } };
}

/** @param {string[]} names */
function computeNodeCharts(names) {
  const shown = names.slice(0, LINES_MAX);
  /** @type {(histories: Vm.UsageHistory[], statistic: "mean" | "peak") => Content} */
  function show(histories, statistic) {
    /** @type {(title: string, value: (figures: Vm.UsageFigures) => number | undefined) => Content} */
    const comparison = (title, value) =>
      chart(
        title,
        plot(
          histories.map((history, index) => ({ name: shown[index], history, value })),
          statistic,
        ),
        percent,
        100,
      );
    return [
      comparison("CPU usage", (figures) => figures.cpu_percent),
      comparison("Memory usage", ({ memory_bytes = NaN, memory_total_bytes = NaN }) => (100 * memory_bytes) / memory_total_bytes),
    ];
  }
  return historyCharts(
    shown.join(),
    (range) => Promise.all(shown.map((node) => vm.call("Usage/GetNodeUsage", { ...UNSCOPED, node, range }))),
    show,
    names.length > shown.length && `The first ${shown.length} of ${names.length} nodes. Each node has its own page.`,
  );
}

/** @type {(label: string, total: Int64, free: Int64) => Content} */
const usage = (label, total, free) => Number(total) > 0 && meter(label, Number(total) - Number(free), total, bytes);

/** @type {(node: NodeRow, label: string, rpc: "Nodes/SetMaintenance" | "Nodes/DrainNode", text: string) => Action} */
const switchNode = ({ name }, label, rpc, text) => ({
  label,
  subject: name,
  role: "operator",
  text,
  fields: [{ name: "cancel", label: "Return the node to service instead", type: "checkbox" }],
  command: (input) => photon(`node ${label.toLowerCase()}`, [name], input),
  run: (input) => cloud.call(rpc, { node: name, ...input }, { signal: null }),
  result: ({ message }) => mono(message),
});

/** @type {(isVoter?: boolean) => Action} */
export const addNode = (isVoter) => ({
  label: isVoter ? "Add voter" : "Add node",
  role: "operator",
  fields: [{ name: "voter", label: "Voter", type: "checkbox", value: isVoter, hint: "Three voters tolerate one failure." }],
  command: (input) => photon("token create", [], { join: true, ...input }),
  run: (input) => cloud.call("Tokens/CreateJoinToken", input),
  result: ({ token }) => secrets({ "Run on the new node": photon("up", [], { join: token }) }),
});

/** @type {(node: NodeRow, problems: Cloud.Problem[]) => Content} */
function nodeHealth({ name, address, isDown, report }, problems) {
  if (isDown) return badge("no answer", "bad");
  // A subject is a node, or SERVICE/NODE. A cloud without addresses has only one node.
  const ofNodes = problems.filter(({ kind }) => !RESOURCE_KINDS.includes(kind));
  const own = ofNodes.filter(({ subject }) => (address ? subject.split("/").at(-1) === name : subject !== "cloud"));
  const errors = new Set(own.filter(({ severity }) => severity === "error").map(({ kind }) => kind));
  if (errors.size) return badge("unhealthy", "bad", [...errors].join(", "));
  if (own.some(({ kind }) => kind === "maintenance")) return badge("maintenance", "warn");
  return report && badge("up", own.length ? "warn" : "good", [...new Set(own.map(({ kind }) => kind))].join(", "));
}

/** @type {(nodes: NodeRow[], problems: Cloud.Problem[]) => Content} */
const nodeTable = (nodes, problems) =>
  table(nodes, {
    noun: "nodes",
    heading: "Nodes",
    actions: [nodes[0].address && addNode()],
    columns: {
      Name({ name, address }) {
        const id = address ? computeNodes.find((other) => other === name) : computeNodes[0];
        return id ? link(name, "overview/node", { id }) : name;
      },
      State: (node) => nodeHealth(node, problems),
      Address: (node) => mono(node.address),
      Role: (node) => (node.voter ? "voter" : "worker"),
      Memory: ({ report }) => report && usage("Memory", report.memory_bytes, report.memory_available_bytes),
      Disk: ({ report }) => report && usage("Disk", report.disk_bytes, report.disk_free_bytes),
      Failure: ({ name, address }) => address && link("What if it fails?", "overview/failure", { id: name }),
    },
    rowActions: (node) =>
      node.address
        ? [
            switchNode(node, "Maintenance", "Nodes/SetMaintenance", "Prepares the node for a reboot."),
            switchNode(node, "Drain", "Nodes/DrainNode", "Moves its instances and data to the other nodes."),
          ]
        : [],
  });

export const nodeOverview = () =>
  live(
    loadNodes,
    ({ nodes, problems, recent }) => html`
    ${computeNodes.length > 0 && computeNodeCharts(computeNodes)}
    ${recent && html`<div class="columns">${chart("Recent CPU usage", recent.cpu, percent, 100)}${chart("Recent memory usage", recent.memory, percent, 100)}</div>`}
    ${nodeTable(nodes, problems)}
    ${nodes.length > 1 && tolerance()}`,
  );
