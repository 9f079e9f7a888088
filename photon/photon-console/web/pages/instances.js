// The list of instances, and the page of one.

import { nameOf, vm } from "../lib/api.js";
import { bytes, date, fromEnum, MIB } from "../lib/format.js";
import { live } from "../ui/live.js";
import { liveTable } from "../ui/table.js";
import { badge, card, facts, heading, link, mono, tabs } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { backups } from "./instances/backups.js";
import { Images, KeyPairs, PlacementGroups } from "./instances/catalog.js";
import { Display } from "./instances/display.js";
import { interfaces } from "./instances/interfaces.js";
import { changeCd, deleteInstance, launch, limitIo, move, power, resize, togglePower } from "./instances/lifecycle.js";
import { snapshots, volumes } from "./instances/volumes.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", off: "neutral", failed: "bad", unknown: "bad" };

/** @param {Resource} instance */
function stateBadge({ state, reason, destination }) {
  const word = fromEnum(state, "STATE");
  return badge(word, TONES[word] ?? "warn", destination ? `moving to ${destination}` : reason);
}

/** @type {Table["columns"]} */
const COLUMNS = {
  Addresses: ({ interfaces }) => mono(interfaces.flatMap((/** @type {Resource} */ nic) => nic.addresses)),
  vCPUs: ({ cpus }) => cpus,
  Memory: ({ memory_mib }) => bytes(memory_mib * MIB),
  Node: ({ machine }) => machine,
};

const Instances = () =>
  liveTable(() => vm.list("Instances/ListInstances"), {
    noun: "instances",
    empty: "Upload an image on the Images tab, then launch an instance from it.",
    actions: [launch],
    columns: { Name: (row) => link(nameOf(row), "instances/instance", { id: row.id }), State: stateBadge, ...COLUMNS },
    rowActions: (row) => [togglePower(row), deleteInstance(row)],
  });

/** @param {Resource} instance */
const summary = (instance) => [
  card(
    "Configuration",
    facts({
      ...Object.fromEntries(Object.entries(COLUMNS).map(([title, cell]) => [title, cell(instance)])),
      Firmware: instance.hardware && fromEnum(instance.hardware.firmware, "FIRMWARE"),
      "Restart after node failure": instance.recovers ? "yes" : "no",
      "Disk IOPS limit": instance.disk_iops || "none",
      "Disk MiB/s limit": instance.disk_mibps || "none",
      "SSH keys": instance.key_pairs.join(", "),
      Tags: mono(Object.entries(instance.tags).map((tag) => tag.join("="))),
      Description: instance.description,
      Created: date(instance.created_unix_ms),
      ID: mono(instance.id),
    }),
    [resize(instance), changeCd(instance), limitIo(instance), move(instance)],
  ),
  volumes(instance),
];

/** @type {Page} */
const Instance = ({ id }) =>
  live(
    () => vm.call("Instances/GetInstance", { instance: id }),
    (instance) => [
      heading(
        nameOf(instance),
        [togglePower(instance), instance.power === "POWER_RUNNING" && power(instance, "Restart"), deleteInstance(instance)],
        stateBadge(instance),
      ),
      tabs({
        Summary: () => summary(instance),
        Console: () => html`<${Display} instance=${instance} />`,
        Screen: () => html`<${Display} instance=${instance} isScreen />`,
        Interfaces: () => interfaces(instance),
        Snapshots: () => snapshots(instance),
        Backups: () => backups(instance),
      }),
    ],
  );

/** @type {Section} */
export const instances = {
  title: "Instances",
  icon: "monitor",
  tabs: {
    list: ["Instances", Instances],
    images: ["Images", Images],
    volumes: ["Volumes", () => volumes()],
    backups: ["Backups", () => backups()],
    groups: ["Placement groups", PlacementGroups],
    keys: ["SSH keys", KeyPairs],
  },
  details: { instance: Instance },
};
