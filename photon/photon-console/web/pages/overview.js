// The state of the whole cloud: capacity, load, problems, nodes and services.

import { cloud, storage, UNSCOPED, vm } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { bytes, count, MIB, sum } from "../lib/format.js";
import { ALL_PROJECTS } from "../lib/state.js";
import { fixButtons } from "../ui/fixes.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { badge, card, heading, link, meter, mono, time } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { problemFixes } from "./fixes/cloud.js";
import { nodeCharts } from "./instances/usage.js";
import { NodeFailure } from "./overview/failures.js";
import { nodeOverview } from "./overview/nodes.js";
import { ProjectOverview } from "./overview/project.js";
import { storageStatus } from "./storage/status.js";

/** @param {Vm.Machine[]} hosts */
function computeCapacity(hosts) {
  /** @type {(title: string, field: "cpus" | "memory_mib", format: (value: number) => string) => Content} */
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
    card(
      "Instances",
      link(html`<b>${sum(hosts, (host) => host.instances)}</b> in all projects`, "instances", { project: ALL_PROJECTS }),
    ),
    tile("vCPUs allocated", "cpus", count),
    tile("Memory allocated", "memory_mib", (mib) => bytes(mib * MIB)),
  ];
}

/** @param {Store.Disk[]} disks */
function storageCapacity(disks) {
  const used = sum(disks, (disk) => disk.used_bytes);
  return card("Object storage", meter("Object storage", used, used + sum(disks, (disk) => disk.free_bytes), bytes));
}

/** @param {Cloud.Problem[]} problems */
const problemTable = (problems) =>
  table(problems, {
    noun: "problems",
    heading: "Problems",
    empty: "All checks of photon doctor pass.",
    columns: {
      Level: ({ severity }) => badge(severity, severity === "error" ? "bad" : "warn"),
      Kind: ({ kind }) => kind,
      Where: ({ subject }) => subject,
      Since: ({ since_unix_ms }) => time(since_unix_ms),
      Problem: ({ message }) => message,
      Fix: (problem) => [fixButtons(problemFixes(problem)), mono(problem.fix)],
    },
  });

const Summary = () => html`
  <div class="columns tiles">
    ${live(() => vm.list("Machines/ListMachines", UNSCOPED), computeCapacity)}
    ${live(() => storage.list("Disks/ListDisks"), storageCapacity)}
  </div>
  ${live(() => cloud.list("Problems/ListProblems"), problemTable)}
  ${storageStatus()}
  ${nodeOverview()}`;

/** @param {Cloud.MetadataBackend} backend */
function migration({ service, migration_phase: phase, is_paused, source_records, target_records }) {
  if (phase === "untouched") return ["Not started: ", mono(photon("migrate run", [service]))];
  return (
    phase &&
    html`${badge(is_paused ? `${phase}, paused` : phase, phase === "completed" ? "good" : "warn")}
    <progress aria-label="Records copied" value=${phase === "copying" ? Number(target_records) / Math.max(1, Number(source_records)) : 1} />
    <small>${count(target_records)} records in FlareDB, ${count(source_records)} in ChainFire</small>`
  );
}

const diagnose = () => cloud.call("Nodes/Diagnose", {});

/** @type {(process: Cloud.Process, all: Cloud.Process[]) => Content} */
function processHealth({ health, reason, node }, all) {
  const isOnlyNode = reason === "gossip: no other nodes discovered yet" && all.every((other) => other.node === node);
  const isRoutine = !reason || isOnlyNode || /^gossip: (\d+) of \1 other nodes are alive$/.test(reason);
  if (health === "ready") return isRoutine ? badge(health, "good", reason) : badge("degraded", "warn", reason);
  return badge(health.replace("_", " "), health === "draining" ? "warn" : "bad", reason);
}

const Services = () =>
  live(diagnose, ({ processes, backends }) => [
    table(processes, {
      noun: "processes",
      key: ({ name, endpoint }) => `${name} ${endpoint}`,
      heading: "Processes",
      columns: {
        Process: ({ name }) => name,
        Node: ({ node }) => node,
        Health: (process) => processHealth(process, processes),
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
  isGlobal: true,
  tabs: {
    summary: ["Summary", Summary, "admin"],
    services: ["Services", Services, "admin"],
    project: ["Project", ProjectOverview],
  },
  details: { node: ({ id }) => [heading(id), nodeCharts(id)], failure: NodeFailure },
};
