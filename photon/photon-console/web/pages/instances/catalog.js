// What an instance is launched with: images, placement groups and SSH keys.

import { nameOf, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { bytes, fromEnum, toEnum } from "../../lib/format.js";
import { ApiError, upload } from "../../lib/http.js";
import { requestProject, spansProjects } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { liveTable } from "../../ui/table.js";
import { amount, mono, size, time } from "../../ui/widgets.js";

/** @type {Action} */
const uploadImage = {
  label: "Upload image",
  fields: [
    NAME,
    {
      name: "file",
      label: "File",
      type: "file",
      required: true,
      hint: "qcow2, raw, ISO, VMDK, VHD(X), VDI or OVA.",
      apiNames: ["data", "format"],
    },
    { name: "sha256", label: "Expected SHA-256" },
    { name: "is_public", label: "Share with all projects", type: "checkbox", when: spansProjects },
  ],
  command: ({ file, is_public, ...flags }) => photon("image import", [file.name], { ...flags, public: is_public }),
  async run({ file, ...spec }, task) {
    const query = new URLSearchParams({ project: requestProject(), ...spec });
    // The browser would report the service's refusal only after sending the whole file.
    const existing = await vm.call("Images/GetImage", { image: spec.name }).catch(() => undefined);
    if (existing && !existing.is_public) throw new ApiError({ field: "name", message: "An image with this name exists." });
    await upload("POST", `/images?${query}`, file, task, (sent) =>
      sent < file.size
        ? task.report(`${bytes(sent)} of ${bytes(file.size)}`, sent / file.size)
        : task.report("Converting and storing"),
    );
  },
};

export const Images = () =>
  liveTable(() => vm.list("Images/ListImages"), {
    noun: "images",
    empty: "Upload a distribution's cloud image or an installer ISO.",
    actions: [uploadImage],
    columns: {
      Name: nameOf,
      Format: (row) => fromEnum(row.format, "IMAGE_FORMAT"),
      "Disk size": (row) => size(row.disk_bytes),
      Stored: (row) => size(row.stored_bytes),
      Visibility: (row) => (row.is_public ? "all projects" : "project"),
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [
      deletion(nameOf(row), photon("image delete", [nameOf(row)]), () => vm.call("Images/DeleteImage", { image: row.id })),
    ],
  });

/** @type {Action} */
const createGroup = {
  label: "Create group",
  fields: [
    NAME,
    { name: "rule", label: "Keep instances", options: ["apart", "together"] },
    { name: "soft", label: "Break the rule if no node fits", type: "checkbox", value: true },
  ],
  command: ({ name, ...flags }) => photon("vm group create", [name], flags),
  run: ({ name, rule, soft }) =>
    vm.call("Groups/CreateGroup", { name, rule: toEnum(rule, "GROUP_RULE"), place: "GROUP_PLACE_MACHINE", is_soft: soft }),
};

export const PlacementGroups = () =>
  liveTable(() => vm.list("Groups/ListGroups"), {
    noun: "placement groups",
    empty: "Create a group to spread instances across nodes, or to put them all behind a load balancer.",
    actions: [createGroup],
    columns: {
      Name: nameOf,
      Rule: (row) => fromEnum(row.rule, "GROUP_RULE") + (row.is_soft ? ", if possible" : ""),
      Instances: (row) => amount(row.instance_ids.length),
    },
    rowActions: (row) => [
      deletion(nameOf(row), photon("vm group delete", [nameOf(row)]), () => vm.call("Groups/DeleteGroup", { group: row.id })),
    ],
  });

/** @type {Action} */
const importKey = {
  label: "Import key",
  fields: [
    NAME,
    {
      name: "public_key",
      label: "Public key",
      type: "textarea",
      required: true,
      hint: "The content of a file such as ~/.ssh/id_ed25519.pub.",
    },
  ],
  command: ({ name }) => photon("vm key import", ["key.pub"], { name }),
  run: ({ name, public_key }) => vm.call("KeyPairs/ImportKeyPair", { name, public_key: public_key.trim() }),
};

export const KeyPairs = () =>
  liveTable(() => vm.list("KeyPairs/ListKeyPairs"), {
    noun: "SSH keys",
    empty: "Import a public key to log in to new instances.",
    actions: [importKey],
    columns: {
      Name: nameOf,
      Fingerprint: (row) => mono(row.fingerprint),
      "Imported by": (row) => row.created_by,
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [
      deletion(row.name, photon("vm key delete", [row.name]), () => vm.call("KeyPairs/DeleteKeyPair", { key_pair: row.id })),
    ],
  });
