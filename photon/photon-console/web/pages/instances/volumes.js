// Volumes and snapshots.

import { nameLookup, nameOf, vm } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { fromEnum, GIB } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { liveTable } from "../../ui/table.js";
import { badge, link, size, time } from "../../ui/widgets.js";
import { operate } from "./lifecycle.js";

/** @type {Field} */
const SIZE = { name: "size", label: "Size (GiB)", type: "number", required: true };

/** @type {Action} */
const createVolume = {
  label: "Create volume",
  fields: [NAME, SIZE, { name: "pool", label: "Storage pool", advanced: true }],
  command: ({ name, size, pool }) => photon("vm volume create", [name], { size: unit(size, "G"), pool }),
  run: ({ name, size, pool }) => vm.call("Volumes/CreateVolume", { name, size_bytes: size * GIB, pool }),
};

/** @type {(row: Vm.Volume & {isBoot: boolean}) => Actions} */
function volumeActions(row) {
  const [subject, volume] = [nameOf(row), row.id];
  return [
    {
      label: "Grow",
      subject,
      fields: [SIZE],
      command: ({ size }) => photon("vm volume resize", [subject, unit(size, "G")]),
      run: ({ size }) => vm.call("Volumes/UpdateVolume", { volume, size_bytes: size * GIB }),
    },
    {
      label: row.deletion_protection ? "Allow deletion" : "Protect against deletion",
      subject,
      command: () => photon("vm volume update", [subject], { "deletion-protection": [`${!row.deletion_protection}`] }),
      run: () => vm.call("Volumes/UpdateVolume", { volume, deletion_protection: !row.deletion_protection }),
    },
    row.instance_id
      ? !row.isBoot && {
          label: "Detach",
          subject,
          text: "Unmount it in the guest first.",
          command: () => photon("vm volume detach", [subject]),
          run: (_, task) => operate(task, "Instances/DetachVolume", { volume, instance: row.instance_id }),
        }
      : {
          label: "Attach",
          subject,
          fields: [{ name: "instance", label: "Instance", required: true, options: vm.names("Instances/ListInstances") }],
          command: ({ instance }) => photon("vm volume attach", [subject, instance]),
          run: ({ instance }, task) => operate(task, "Instances/AttachVolume", { volume, instance }),
        },
    !row.instance_id &&
      deletion(subject, photon("vm volume delete", [subject]), () => vm.call("Volumes/DeleteVolume", { volume })),
  ];
}

/** @param {Vm.Instance} [instance] Only its volumes. */
export function volumes(instance) {
  async function load() {
    const [all, owners] = await Promise.all([
      vm.list("Volumes/ListVolumes"),
      instance ? [instance] : vm.list("Instances/ListInstances"),
    ]);
    const name = nameLookup(owners);
    const bootDisks = new Set(owners.map((owner) => owner.volumes[0]?.volume_id));
    return all
      .filter((row) => !instance || row.instance_id === instance.id)
      .map((row) => ({ ...row, owner: name(row.instance_id), isBoot: bootDisks.has(row.id) }));
  }
  return liveTable(load, {
    noun: "volumes",
    heading: instance && "Volumes",
    empty: "Create a volume, then attach it to an instance.",
    actions: [!instance && createVolume],
    columns: {
      Name: (row) => row.name || (row.isBoot ? "(boot disk)" : row.id),
      Size: (row) => size(row.size_bytes),
      Instance: (row) => row.owner && link(row.owner, "instances/instance", { id: row.instance_id }),
      Nodes: (row) => [row.machine, ...row.copies].join(", "),
      Pool: (row) => row.pool,
    },
    rowActions: volumeActions,
  });
}

/** @param {Vm.Instance} instance */
export const snapshots = (instance) =>
  liveTable(() => vm.list("Snapshots/ListSnapshots", { instance: instance.id }), {
    noun: "snapshots",
    empty: "Take a snapshot before a risky change. It is deleted with the instance.",
    actions: [
      {
        label: "Take snapshot",
        subject: nameOf(instance),
        fields: [NAME],
        command: ({ name }) => photon("vm snapshot create", [nameOf(instance), name]),
        run: ({ name }) => vm.call("Snapshots/CreateSnapshot", { instance: instance.id, name }),
      },
    ],
    columns: {
      Name: nameOf,
      State: ({ state, error, protection }) =>
        protection === "PROTECTION_STATE_UNPROTECTED"
          ? badge("unprotected", "warn", "It would not survive the loss of its node or drive yet.")
          : badge(fromEnum(state, "SNAPSHOT_STATE"), error ? "bad" : state.endsWith("READY") ? "good" : "warn", error),
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [
      {
        label: "Restore",
        subject: nameOf(row),
        danger: true,
        text: "Everything written to the instance's disks since this snapshot is lost.",
        command: () => photon("vm snapshot restore", [nameOf(row)]),
        run: (_, task) => operate(task, "Instances/RestoreSnapshot", { instance: instance.id, snapshot: row.id }),
      },
      deletion(nameOf(row), photon("vm snapshot delete", [nameOf(row)]), () =>
        vm.call("Snapshots/DeleteSnapshot", { snapshot: row.id }),
      ),
    ],
  });
