// The form that launches an instance, and the fields that other forms share with it.

import { base64, nameOf, net, UNSCOPED, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { bytes, GIB, toEnum } from "../../lib/format.js";
import { generateSshKey } from "../../lib/ssh.js";
import { requestProject, spansProjects } from "../../lib/state.js";
import { NAME } from "../../ui/fields.js";
import { saveText } from "../../ui/widgets.js";
import { keyFileName, launchResult } from "./access.js";
import { follow } from "./lifecycle.js";

/** The images that the current project can use. A list that names a project lacks the public images of the others. */
export async function listImages() {
  const [own, all] = await Promise.all([
    vm.list("Images/ListImages"),
    requestProject() ? vm.list("Images/ListImages", { project: "" }) : [],
  ]);
  const ownIds = new Set(own.map(({ id }) => id));
  return [...own, ...all.filter(({ id, is_public }) => is_public && !ownIds.has(id))];
}

/** @type {(filter: (image: Vm.Image) => boolean) => () => Promise<string[]>} */
const imageNames = (filter) => async () => [...new Set((await listImages()).filter(filter).map(nameOf))].sort();

/** An older server has no catalog. */
const catalogNames = () =>
  vm.call("Catalog/ListCatalog", UNSCOPED).then(
    ({ entries }) => entries.map(nameOf),
    () => /** @type {string[]} */ ([]),
  );

/** The project's images, followed by those that the cloud would download. */
async function launchableImages() {
  const [stored, downloadable] = await Promise.all([imageNames(() => true)(), catalogNames()]);
  return [...new Set([...stored, ...downloadable])];
}

/**
 * Follows a transfer in the task list, and returns the ID of its result.
 * @type {<Rpc extends "Catalog/FetchImage" | "Clones/CloneInstance">(task: Task, rpc: Rpc, request: Vm.Calls[Rpc]["request"]) => Promise<string>}
 */
async function transfer(task, rpc, request) {
  const last = await vm.stream(rpc, request, ({ done_bytes, total_bytes }) =>
    task.report(`${bytes(done_bytes)} of ${bytes(total_bytes)}`, Number(done_bytes) / Number(total_bytes)),
  );
  if (!last?.result_id) throw new Error("The transfer was interrupted.");
  return last.result_id;
}

/** @type {(task: Task, name: string) => Promise<void>} */
async function fetchIfMissing(task, name) {
  const project = requestProject();
  if (!name.includes(":") || (await listImages()).some((image) => image.name === name)) return;
  await transfer(task, "Catalog/FetchImage", { project, name });
}

/** @type {RowAction<Vm.Instance>} */
export const cloneInstance = (instance) => ({
  label: "Clone",
  subject: nameOf(instance),
  text: "All disks are copied while the instance keeps running. The clone gets new addresses in the same networks.",
  fields: [NAME, { name: "off", label: "Do not start it yet", type: "checkbox" }],
  command: ({ name, off }) => photon("vm clone", [nameOf(instance), name], { off, "no-key": true }),
  run: ({ name, off }, task) =>
    transfer(task, "Clones/CloneInstance", { instance: instance.id, clone: { name, stays_off: off } }),
});

export const ISO_IMAGES = imageNames(({ format }) => format === "IMAGE_FORMAT_ISO");

/** @type {Field} */
export const NETWORK = {
  name: "network",
  label: "Network",
  options: net.names("Networks/ListNetworks"),
  blank: "Default",
  apiNames: ["interfaces"],
};

/** An option beside the names of the project's keys. */
const NEW_KEY = "(generate)";
const keyNames = vm.names("KeyPairs/ListKeyPairs");

/** @type {Field} */
export const SSH_KEY = {
  name: "key",
  label: "SSH key",
  options: keyNames,
  blank: "None",
  hint: "Without a key, most cloud images allow no login.",
};

/**
 * Without `--no-key`, the command would add the key of `photon vm ssh`.
 * @param {string} [key]
 */
export const keyFlags = (key) => (key === NEW_KEY ? {} : { key, "no-key": !key });

/**
 * The operand that describes a network interface.
 * @type {(network: string, address?: string, group?: string) => string}
 */
export const interfaceOperand = (network, address, group) =>
  [network, address && `address=${address}`, group && `group=${group}`].filter(Boolean).join(",");

/** @type {(cpus: number, memory?: number) => Field[]} */
export const sizeFields = (cpus, memory) => [
  { name: "cpus", label: "vCPUs", type: "number", value: cpus, required: true },
  { name: "memory", label: "Memory (MiB)", type: "number", value: memory, required: true, apiNames: ["memory_mib"] },
];

/** @type {Action} */
export const launch = {
  label: "Launch instance",
  fields: [
    NAME,
    {
      name: "image",
      label: "Image",
      required: true,
      options: launchableImages,
      hint: "A distribution's image is downloaded on first use.",
    },
    ...sizeFields(1, 1024),
    {
      name: "disk",
      label: "Disk (GiB)",
      type: "number",
      hint: "Default: image size, or 10 from the catalog. Required for an ISO.",
    },
    NETWORK,
    {
      name: "security",
      label: "Security group",
      options: net.names("SecurityGroups/ListSecurityGroups"),
      blank: "Default",
      when: (input) => input.network,
    },
    { ...SSH_KEY, value: NEW_KEY, options: async () => [[NEW_KEY, "Generate a new key"], ...(await keyNames())] },
    { name: "group", label: "Placement group", options: vm.names("Groups/ListGroups"), blank: "None" },
    {
      name: "user_data",
      label: "User data",
      type: "textarea",
      hint: "A script or #cloud-config for the first boot.",
      advanced: true,
    },
    { name: "address", label: "Address", hint: "Default: any free address.", advanced: true, when: (input) => input.network },
    {
      name: "node",
      label: "Node",
      hint: "Default: any with capacity.",
      advanced: true,
      when: spansProjects,
      apiNames: ["machine"],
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
  command: ({ name, image, memory, disk, network, address, security, key, user_data, disk_bus, driver_cdrom, ...flags }) =>
    photon("vm launch", [image, name], {
      ...flags,
      memory: unit(memory, "M"),
      disk: unit(disk, "G"),
      network: network && interfaceOperand(network, address, security),
      ...keyFlags(key),
      "disk-bus": disk_bus,
      "driver-cdrom": driver_cdrom,
      "user-data": user_data && "user-data.txt",
    }),
  async run({ name, image, cpus, group, recovers, network, ...input }, task) {
    const project = requestProject();
    const [newKey] = await Promise.all([input.key === NEW_KEY ? generateSshKey() : undefined, fetchIfMissing(task, image)]);
    const operation = await vm.call("Instances/CreateInstance", {
      project,
      name,
      image,
      cpus,
      group,
      recovers,
      memory_mib: input.memory,
      machine: input.node,
      pool: input.pool,
      disk_bytes: input.disk && input.disk * GIB,
      interfaces: network && [{ network, address: input.address, security_groups: input.security && [input.security] }],
      key_pairs: input.key && !newKey ? [input.key] : [],
      public_key: newKey?.publicKey,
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
    });
    // The dialog may be closed before the instance has started.
    if (newKey) saveText(keyFileName(operation.instance_id), newKey.privateKey);
    await follow(task, operation);
    const instance = await vm.call("Instances/GetInstance", { project, instance: operation.instance_id });
    return { instance, privateKey: newKey?.privateKey };
  },
  result: launchResult,
};
