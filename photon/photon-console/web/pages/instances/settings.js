// The forms that change an instance's settings.

import { nameOf, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { fromEnum, lines, toEnum } from "../../lib/format.js";
import { editForm, listOf, naming } from "../../ui/edit.js";
import { ISO_IMAGES, sizeFields } from "./launch.js";

/** @type {(tag: string) => string[]} */
function splitTag(tag) {
  const [name, ...value] = tag.split("=");
  return [name, value.join("=")];
}

/** @type {(hardware: Vm.Hardware) => Setting[]} */
function hardwareSettings(hardware) {
  /** @type {(name: "firmware" | "boot_device" | "disk_bus" | "nic_model" | "os", prefix: string, label: string, options: string[], flag?: string) => Setting} */
  const choice = (name, prefix, label, options, flag) => ({
    name,
    label,
    options,
    flag,
    value: fromEnum(hardware[name], prefix).replace("unspecified", options[0]),
    toRequest: (value) => toEnum(value, prefix),
    advanced: true,
  });
  return [
    {
      ...choice("firmware", "FIRMWARE", "Firmware", ["bios", "uefi", "secure-boot"]),
      hint: "A change resets the UEFI variables.",
    },
    choice("boot_device", "BOOT_DEVICE", "Boot from", ["disk", "cdrom"], "boot"),
    choice("disk_bus", "DISK_BUS", "Disk bus", ["virtio", "sata"]),
    choice("nic_model", "NIC_MODEL", "NIC model", ["virtio", "e1000"], "nic"),
    choice("os", "GUEST_OS", "Guest system", ["other", "windows"]),
    { name: "cpu_model", label: "CPU model", value: hardware.cpu_model, hint: "auto, host or a QEMU model.", advanced: true },
  ];
}

/** @type {(name: string, label: string, value: number) => Setting} */
const seconds = (name, label, value) => ({ name, label, value, type: "number", toFlag: (count) => `${count}s`, advanced: true });

/** @type {RowAction<Vm.Instance>} */
export function editInstance(instance) {
  const tags = Object.entries(instance.tags).map((tag) => tag.join("="));
  /** @type {Setting[]} */
  const settings = [
    ...naming(instance),
    {
      name: "tags",
      label: "Tags",
      flag: "tag",
      hint: "One NAME=VALUE per line.",
      ...listOf(tags.sort(), (items) => ({ tags: Object.fromEntries(items.map(splitTag)) }), lines),
    },
    { name: "recovers", label: "Restart on another node if its node fails", type: "checkbox", value: instance.recovers },
    { name: "deletion_protection", label: "Protect against deletion", type: "checkbox", value: instance.deletion_protection },
    {
      name: "start_order",
      label: "Start order",
      type: "number",
      value: instance.start_order,
      hint: "After a reboot of its node. 0 starts last.",
      advanced: true,
    },
    seconds("start_delay", "Start delay (s)", instance.start_delay_s),
    seconds("shutdown_timeout", "Shutdown timeout (s)", instance.shutdown_timeout_s),
    ...(instance.hardware ? hardwareSettings(instance.hardware) : []),
  ];
  /** @param {Values} changes */
  const send = ({
    name,
    description,
    tags,
    recovers,
    deletion_protection,
    start_order,
    start_delay,
    shutdown_timeout,
    ...hardware
  }) =>
    vm.call("Instances/UpdateInstance", {
      instance: instance.id,
      name,
      description,
      tags,
      recovers,
      deletion_protection,
      start_order,
      start_delay_s: start_delay,
      shutdown_timeout_s: shutdown_timeout,
      hardware: Object.keys(hardware).length ? hardware : undefined,
    });
  const text = "Hardware changes apply at the next start.";
  return editForm({ subject: nameOf(instance), verb: "vm update", settings, send }, { text });
}

/** @type {RowAction<Vm.Instance>} */
export const resize = (instance) => ({
  label: "Resize",
  subject: nameOf(instance),
  text: "The new size applies at the next start.",
  fields: sizeFields(instance.cpus, instance.memory_mib),
  command: ({ cpus, memory }) => photon("vm resize", [nameOf(instance)], { cpus, memory: unit(memory, "M") }),
  run: ({ cpus, memory }) => vm.call("Instances/UpdateInstance", { instance: instance.id, cpus, memory_mib: memory }),
});

/** @type {RowAction<Vm.Instance>} */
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

/** @type {RowAction<Vm.Instance>} */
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
