// Launching, changing and deleting instances.

import { base64, cloud, nameOf, net, UNSCOPED, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { GIB, toEnum } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";

const POLL_INTERVAL_MS = 500;
const ISO_IMAGES = vm.names("Images/ListImages", ({ format }) => format === "IMAGE_FORMAT_ISO");

/**
 * Starts an operation and follows it in the task list. It polls, because browsers allow only six open streams to a server.
 * @type {(task: Task, method: string, request: Resource, service?: string) => Promise<void>}
 */
export async function operate(task, method, request, service = "Instances") {
  let operation = await vm.call(`${service}/${method}`, request);
  task.detach();
  while (operation.state === "OPERATION_STATE_RUNNING") {
    task.report(operation.phase, operation.percent / 100);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    operation = await vm.call("Operations/GetOperation", { ...UNSCOPED, id: operation.id }).catch((error) => {
      if (error.code === "not_found" && method === "DeleteInstance") return { state: "OPERATION_STATE_DONE" };
      if (error.code === "unavailable" && Date.now() < operation.deadline_unix_ms) return { ...operation, phase: error.message };
      throw error;
    });
  }
  if (operation.state !== "OPERATION_STATE_DONE") throw new Error(operation.error || "A newer change superseded this one.");
}

/** @type {Field} */
export const NETWORK = {
  name: "network",
  label: "Network",
  options: net.names("Networks/ListNetworks"),
  blank: "Default",
  errors: /network/,
};

/** @type {(cpus: number, memory?: number) => Field[]} */
const sizeFields = (cpus, memory) => [
  { name: "cpus", label: "vCPUs", type: "number", value: cpus, required: true },
  { name: "memory", label: "Memory (MiB)", type: "number", value: memory, required: true, errors: /memory/ },
];

/** @type {Action} */
export const launch = {
  label: "Launch instance",
  fields: [
    NAME,
    { name: "image", label: "Image", required: true, options: vm.names("Images/ListImages") },
    ...sizeFields(1, 1024),
    { name: "disk", label: "Disk (GiB)", type: "number", hint: "Default: the image's size. Required for an ISO." },
    NETWORK,
    {
      name: "security",
      label: "Security group",
      options: net.names("SecurityGroups/ListSecurityGroups"),
      blank: "Default",
      when: (input) => input.network,
    },
    { name: "key", label: "SSH key", options: vm.names("KeyPairs/ListKeyPairs"), blank: "None" },
    { name: "group", label: "Placement group", options: vm.names("Groups/ListGroups"), blank: "None" },
    {
      name: "user_data",
      label: "User data",
      type: "textarea",
      hint: "A script or #cloud-config for the first boot.",
      advanced: true,
    },
    { name: "pool", label: "Storage pool", advanced: true },
    { name: "os", label: "Guest system", options: ["windows"], blank: "other", advanced: true },
    { name: "driver_cdrom", label: "Driver CD", options: ISO_IMAGES, blank: "None", advanced: true, when: (input) => input.os },
    { name: "firmware", label: "Firmware", options: ["uefi", "secure-boot"], blank: "bios", advanced: true },
    { name: "disk_bus", label: "Disk bus", options: ["sata"], blank: "virtio", advanced: true },
    { name: "nic", label: "NIC model", options: ["e1000"], blank: "virtio", advanced: true },
    { name: "tpm", label: "TPM 2.0", type: "checkbox", advanced: true },
    { name: "recovers", label: "Restart on another node if its node fails", type: "checkbox", advanced: true },
    { name: "off", label: "Do not start it yet", type: "checkbox", advanced: true },
  ],
  command: ({ name, image, memory, disk, network, security, user_data, disk_bus, driver_cdrom, ...flags }) =>
    photon("vm launch", [image, name], {
      ...flags,
      memory: unit(memory, "M"),
      disk: unit(disk, "G"),
      network: security ? `${network},group=${security}` : network,
      "disk-bus": disk_bus,
      "driver-cdrom": driver_cdrom,
      "user-data": user_data && "user-data.txt",
    }),
  run: async ({ name, image, cpus, group, recovers, network, ...input }, task) =>
    operate(task, "CreateInstance", {
      name,
      image,
      cpus,
      group,
      recovers,
      memory_mib: input.memory,
      pool: input.pool,
      disk_bytes: input.disk && input.disk * GIB,
      interfaces: network && [{ network, security_groups: input.security && [input.security] }],
      key_pairs: input.key && [input.key],
      user_data: await base64(input.user_data?.trimStart()),
      stays_off: input.off,
      driver_cdrom: input.driver_cdrom,
      hardware: {
        os: toEnum(input.os, "GUEST_OS"),
        firmware: toEnum(input.firmware, "FIRMWARE"),
        disk_bus: toEnum(input.disk_bus, "DISK_BUS"),
        nic_model: toEnum(input.nic, "NIC_MODEL"),
        has_tpm: input.tpm,
      },
    }),
};

/** @type {(instance: Resource, verb: "Start" | "Stop" | "Restart" | "Resume") => Action} */
export const power = (instance, verb) => ({
  label: verb,
  subject: nameOf(instance),
  fields:
    verb === "Stop" || verb === "Restart"
      ? [{ name: "now", label: "Power off without waiting for the guest", type: "checkbox" }]
      : [],
  command: (input) => photon(`vm ${verb.toLowerCase()}`, [nameOf(instance)], input),
  run: ({ now }, task) => operate(task, `${verb}Instance`, { instance: instance.id, patience_s: now ? 0 : undefined }),
});

/** @type {RowAction} */
export function togglePower(instance) {
  if (instance.power === "POWER_PAUSED") return power(instance, "Resume");
  return power(instance, instance.power === "POWER_OFF" || /OFF|FAILED/.test(instance.state) ? "Start" : "Stop");
}

/** @type {RowAction} */
export const resize = (instance) => ({
  label: "Resize",
  subject: nameOf(instance),
  text: "The new size applies at the next start.",
  fields: sizeFields(instance.cpus, instance.memory_mib),
  command: ({ cpus, memory }) => photon("vm resize", [nameOf(instance)], { cpus, memory: unit(memory, "M") }),
  run: ({ cpus, memory }) => vm.call("Instances/UpdateInstance", { instance: instance.id, cpus, memory_mib: memory }),
});

/** @type {RowAction} */
export const changeCd = (instance) => ({
  label: "Change CD",
  subject: nameOf(instance),
  fields: [
    { name: "cdrom", label: "ISO image", blank: "None (eject)", options: ISO_IMAGES },
    {
      name: "second",
      label: "In the driver CD drive",
      type: "checkbox",
      when: () => instance.hardware?.os === "GUEST_OS_WINDOWS",
    },
  ],
  command: ({ cdrom = "", second }) => photon("vm update", [nameOf(instance)], { [second ? "driver-cdrom" : "cdrom"]: [cdrom] }),
  run: ({ cdrom = "", second }) =>
    vm.call("Instances/UpdateInstance", { instance: instance.id, [second ? "driver_cdrom" : "cdrom"]: cdrom }),
});

/** @type {RowAction} */
export const limitIo = (instance) => ({
  label: "Limit disk I/O",
  subject: nameOf(instance),
  text: "The limits apply at once, to all disks together. Leave a field empty for no limit.",
  fields: [
    { name: "disk_iops", label: "Requests per second", type: "number", value: instance.disk_iops || undefined },
    { name: "disk_mibps", label: "MiB per second", type: "number", value: instance.disk_mibps || undefined },
  ],
  command: ({ disk_iops = "unlimited", disk_mibps = "unlimited" }) =>
    photon("vm update", [nameOf(instance)], { "disk-iops": disk_iops, "disk-mibps": disk_mibps }),
  run: ({ disk_iops = 0, disk_mibps = 0 }) =>
    vm.call("Instances/UpdateInstance", { instance: instance.id, disk_iops, disk_mibps }),
});

/** @type {RowAction} */
export const move = (instance) => ({
  label: "Move",
  subject: nameOf(instance),
  fields: [
    {
      name: "machine",
      label: "Node",
      blank: "Any with capacity",
      options: cloud.names("Nodes/ListNodes", ({ name }) => name !== instance.machine),
    },
    { name: "mode", label: "Mode", blank: "Live if possible", options: ["live", "paused", "restart"] },
  ],
  command: ({ machine, mode }) => photon("vm move", [nameOf(instance), machine], { mode }),
  run: ({ machine, mode }, task) =>
    operate(task, "MoveInstance", { instance: instance.id, machine, mode: toEnum(mode, "MOVE_MODE") }),
});

/** @type {RowAction} */
export const deleteInstance = (instance) =>
  deletion(
    nameOf(instance),
    photon("vm delete", [nameOf(instance)]),
    (_, task) => operate(task, "DeleteInstance", { instance: instance.id }),
    { text: "The volumes and ports created with it are deleted too. This cannot be undone.", next: "instances/list" },
  );
