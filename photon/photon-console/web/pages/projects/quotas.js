// The selected project's quotas, which each service reports in a different shape.

import { lb, net, storage, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { bytes, count, GIB, MIB } from "../../lib/format.js";
import { state } from "../../lib/state.js";
import { liveTable } from "../../ui/table.js";
import { meter } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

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
  groups: ["instance-groups"],
  floatingip: ["floating-ips"],
};

/** @param {string} resource */
const describe = (resource) => FLAGS[resource] ?? [resource.replaceAll("_", "-").replace(/s?$/, "s")];
/** @param {Resource} quota */
const titleOf = ({ resource }) => describe(resource)[0].replaceAll("-", " ").replace("cpus", "vCPUs").replace(" ips", " IPs");

/** @param {Resource} quota */
function usage(quota) {
  if (quota.resource.startsWith("instance_disk_")) return `${count(quota.limit)} per instance`;
  const [, suffix, scale = 1] = describe(quota.resource);
  const format = suffix ? bytes : count;
  return quota.limit === undefined
    ? `${format(quota.used)}, no limit`
    : meter(titleOf(quota), quota.used * scale, quota.limit * scale, format);
}

/** @type {(heading: string, client: typeof vm, read: (project: Resource) => Resource[], write: (resource: string, limit: number) => Resource) => Content} */
function quotaTable(heading, client, read, write) {
  const { project } = state;
  /** @type {RowAction} */
  function edit(quota) {
    const [flag, suffix = "", scale] = describe(quota.resource);
    const factor = scale === 1 ? GIB : 1;
    return {
      label: "Set limit",
      subject: titleOf(quota),
      role: "admin",
      fields: [
        {
          name: "limit",
          label: suffix ? `Limit (${suffix}iB)` : "Limit",
          type: "number",
          required: true,
          value: quota.limit && Math.ceil(quota.limit / factor),
        },
      ],
      command: ({ limit }) => photon("project limit", [project], { [flag]: unit(limit, suffix) }),
      run: ({ limit }) => client.call("Projects/LimitProject", { project, ...write(quota.resource, limit * factor) }),
    };
  }
  async function load() {
    const quotas = read(await client.call("Projects/GetProject", { project }));
    // No command sets a metadata budget for one service alone.
    return quotas.filter(({ resource }) => !resource.startsWith("metadata_"));
  }
  return liveTable(load, {
    noun: "quotas",
    heading,
    columns: { Resource: titleOf, Usage: usage },
    rowActions: (quota) => [edit(quota)],
  });
}

/** @param {Resource} project */
const readMaxima = (project) =>
  Object.keys(project)
    .filter((key) => `${key}_max` in project)
    .map((resource) => ({ resource, used: project[resource], limit: project[`${resource}_max`] }));
/** @type {(resource: string, limit: number) => Resource} */
const writeMaximum = (resource, limit) => ({ [`${resource}_max`]: limit });

export function Quotas() {
  const tables = [
    quotaTable(
      "Instances",
      vm,
      ({ stocks }) => stocks,
      (resource, limit) => ({ limits: { [resource]: limit } }),
    ),
    quotaTable(
      "Networks",
      net,
      ({ quotas }) => quotas,
      (resource, limit) => ({ limits: [{ resource, limit }] }),
    ),
    quotaTable("Load balancers", lb, readMaxima, writeMaximum),
    quotaTable(
      "Storage",
      storage,
      ({ project }) => readMaxima({ ...project, bytes_max: project.quota?.bytes, objects_max: project.quota?.objects }),
      writeMaximum,
    ),
  ];
  return html`<div class="columns" style="--column: 28rem">${tables}</div>`;
}
