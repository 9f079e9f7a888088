// The selected project's quotas, which each service reports in a different shape.

import { db, lb, net, storage, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { bytes, count, GIB, MIB } from "../../lib/format.js";
import { currentProject, requestProject, showsAllProjects } from "../../lib/state.js";
import { liveTable } from "../../ui/table.js";
import { meter, projectPrompt } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

/** @typedef {{resource: string, used: number | Int64, limit?: number | Int64}} Quota */

/**
 * The CLI's flag where it differs from the API's name, and for a size its unit and its bytes per API unit.
 * @type {Record<string, [flag: string, unit?: "M" | "G", scale?: number]>}
 */
const FLAGS = {
  memory_mib: ["memory", "M", MIB],
  volume_gib: ["volume-space", "G", GIB],
  image_gib: ["image-space", "G", GIB],
  backup_mib: ["backup-space", "M", MIB],
  bytes: ["storage", "G", 1],
  db_bytes: ["db-space", "G", 1],
  groups: ["instance-groups"],
  floatingip: ["floating-ips"],
};

/** @param {string} resource */
const describe = (resource) => FLAGS[resource] ?? [resource.replaceAll("_", "-").replace(/s?$/, "s")];
/** @param {Quota} quota */
const titleOf = ({ resource }) => describe(resource)[0].replaceAll("-", " ").replace("cpus", "vCPUs").replace(" ips", " IPs");

/** @param {Quota} quota */
export function quotaUsage(quota) {
  if (quota.resource.startsWith("instance_disk_")) return `${count(quota.limit ?? 0)} per instance`;
  const [, suffix, scale = 1] = describe(quota.resource);
  const format = suffix ? bytes : count;
  return quota.limit === undefined
    ? `${format(quota.used)}, no limit`
    : meter(titleOf(quota), Number(quota.used) * scale, Number(quota.limit) * scale, format);
}

/** @type {(heading: string, read: () => Promise<Quota[]>, write: (resource: string, limit: number) => Promise<unknown>) => Content} */
function quotaTable(heading, read, write) {
  const project = currentProject();
  /** @type {RowAction<Quota>} */
  function edit(quota) {
    const [flag, suffix = "", scale] = describe(quota.resource);
    const factor = scale === 1 ? GIB : 1;
    return {
      label: "Set limit",
      subject: `${titleOf(quota)} in project ${project}`,
      role: "admin",
      fields: [
        {
          name: "limit",
          label: suffix ? `Limit (${suffix}iB)` : "Limit",
          type: "number",
          required: true,
          value: quota.limit && Math.ceil(Number(quota.limit) / factor),
        },
      ],
      command: ({ limit }) => photon("project limit", [project], { [flag]: unit(limit, suffix) }),
      run: ({ limit }) => write(quota.resource, limit * factor),
    };
  }
  async function load() {
    const quotas = await read();
    // No command sets a metadata budget for one service alone.
    return quotas.filter(({ resource }) => !resource.startsWith("metadata_"));
  }
  return liveTable(load, {
    noun: "quotas",
    heading,
    columns: { Resource: titleOf, Usage: quotaUsage },
    rowActions: (quota) => [edit(quota)],
  });
}

/**
 * Finds the pairs of fields such as `pools` and `pools_max`.
 * @type {(project: Record<string, any>) => Quota[]}
 */
const readMaxima = (project) =>
  Object.keys(project)
    .filter((key) => `${key}_max` in project)
    .map((resource) => ({ resource, used: project[resource], limit: project[`${resource}_max`] }));

export function Quotas() {
  if (showsAllProjects()) return projectPrompt();
  const project = requestProject();
  async function readStorage() {
    const usage = (await storage.call("Projects/GetProject", { project })).project;
    return readMaxima({ ...usage, bytes_max: usage?.quota?.bytes, objects_max: usage?.quota?.objects });
  }
  async function readDatabase() {
    const budget = await db.call("ProjectBudgets/GetProjectBudget", { project });
    return [
      { resource: "db_bytes", used: budget.bytes_reserved, limit: budget.bytes_max },
      { resource: "db_namespaces", used: budget.namespaces, limit: budget.namespaces_max },
    ];
  }
  const tables = [
    quotaTable(
      "Instances",
      async () => (await vm.call("Projects/GetProject", { project })).stocks,
      (resource, limit) => vm.call("Projects/LimitProject", { project, limits: { [resource]: limit } }),
    ),
    quotaTable(
      "Networks",
      async () => (await net.call("Projects/GetProject", { project })).quotas,
      (resource, limit) => net.call("Projects/LimitProject", { project, limits: [{ resource, limit }] }),
    ),
    quotaTable(
      "Load balancers",
      async () => readMaxima(await lb.call("Projects/GetProject", { project })),
      (resource, limit) => lb.call("Projects/LimitProject", { project, [`${resource}_max`]: limit }),
    ),
    quotaTable("Storage", readStorage, (resource, limit) =>
      storage.call("Projects/LimitProject", { project, [`${resource}_max`]: limit }),
    ),
    quotaTable("Database", readDatabase, (resource, limit) =>
      db.call("ProjectBudgets/SetProjectBudget", { project, [`${resource.replace("db_", "")}_max`]: limit }),
    ),
  ];
  return html`<div class="columns" style="--column: 28rem">${tables}</div>`;
}
