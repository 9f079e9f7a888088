// The list of instances, and the page of one.

import { nameLookup, nameOf, net, vm } from "../lib/api.js";
import { date, fromEnum, MIB } from "../lib/format.js";
import { live, useLive } from "../ui/live.js";
import { liveTable } from "../ui/table.js";
import { badge, card, facts, heading, link, mono, size, tabs, warningBanners } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { loginCard } from "./instances/access.js";
import { backups } from "./instances/backups.js";
import { Images, KeyPairs, PlacementGroups } from "./instances/catalog.js";
import { Display } from "./instances/display.js";
import { interfaces } from "./instances/interfaces.js";
import { cloneInstance, launch, listImages } from "./instances/launch.js";
import { deleteInstance, move, power, togglePower } from "./instances/lifecycle.js";
import { changeCd, editInstance, limitIo, resize } from "./instances/settings.js";
import { CurrentUsage, instanceCharts } from "./instances/usage.js";
import { snapshots, volumes } from "./instances/volumes.js";

/** @type {Record<string, Tone>} */
const TONES = { running: "good", off: "neutral", failed: "bad", unknown: "bad" };

/** @param {Vm.Instance} instance */
export function instanceState({ state, reason, destination, backup_schedule }) {
  const word = fromEnum(state, "STATE");
  const backupFailure = backup_schedule?.error && `the last backup failed: ${backup_schedule.error}`;
  const detail = destination ? `moving to ${destination}` : reason || backupFailure;
  const tone = TONES[word] ?? "warn";
  return badge(word, tone === "good" && detail ? "warn" : tone, detail);
}

/** @type {Table<Vm.Instance>["columns"]} */
const COLUMNS = {
  Addresses: ({ interfaces }) => mono(interfaces.flatMap((nic) => nic.addresses)),
  vCPUs: ({ cpus }) => cpus,
  Memory: ({ memory_mib }) => size(memory_mib * MIB),
  Node: ({ machine }) => machine,
};

const Instances = () =>
  liveTable(() => vm.list("Instances/ListInstances"), {
    noun: "instances",
    empty: "Launch an instance from a distribution's image, or upload your own on the Images tab.",
    actions: [launch],
    columns: { Name: (row) => link(nameOf(row), "instances/instance", { id: row.id }), State: instanceState, ...COLUMNS },
    rowActions: (row) => [togglePower(row), deleteInstance(row)],
  });

/**
 * Returns the names of what an instance refers to. IDs stand in for them while a service is down.
 * @param {Vm.Instance} instance
 */
async function loadReferences(instance) {
  const ports = instance.interfaces.map(({ port_id }) => net.call("Ports/GetPort", { port: port_id }).catch(() => undefined));
  const lists = [
    listImages(),
    vm.list("Groups/ListGroups"),
    net.list("Networks/ListNetworks"),
    net.list("SecurityGroups/ListSecurityGroups"),
  ];
  const rows = await Promise.all(lists.map((list) => list.catch(() => [])));
  const groupIds = (await Promise.all(ports)).flatMap((port) => port?.security_group_ids ?? []);
  return { name: nameLookup(rows.flat()), groupIds: [...new Set(groupIds)] };
}

/** @type {(props: {instance: Vm.Instance}) => Content} */
function Configuration({ instance }) {
  const { data } = useLive(() => loadReferences(instance), [instance.version]);
  const name = data?.name ?? nameLookup([]);
  const { hardware } = instance;
  return card(
    "Configuration",
    facts({
      ...Object.fromEntries(Object.entries(COLUMNS).map(([title, cell]) => [title, cell(instance)])),
      Image: name(instance.image_id),
      CD: [instance.cdrom_image_id, instance.driver_cdrom_image_id].filter(Boolean).map(name).join(", "),
      Networks: instance.interfaces.map(({ network_id }) => name(network_id)).join(", "),
      "Security groups": data?.groupIds.map((id, index) => [index > 0 && ", ", link(name(id), "networks/group", { id })]),
      "Placement group": name(instance.group_id),
      Firmware: hardware && fromEnum(hardware.firmware, "FIRMWARE"),
      "CPU model": hardware?.cpu_model,
      "Restart after node failure": instance.recovers ? "yes" : "no",
      "Deletion protection": instance.deletion_protection ? "yes" : "no",
      "Start order": instance.start_order || "last",
      "Disk IOPS limit": instance.disk_iops || "none",
      "Disk MiB/s limit": instance.disk_mibps || "none",
      "SSH keys": instance.key_pairs.join(", "),
      Tags: mono(Object.entries(instance.tags).map((tag) => tag.join("="))),
      Description: instance.description,
      Created: date(instance.created_unix_ms),
      ID: mono(instance.id),
    }),
    [editInstance(instance), resize(instance), changeCd(instance), limitIo(instance), move(instance), cloneInstance(instance)],
  );
}

/** @type {(instance: Vm.Instance) => Actions} */
const runningActions = (instance) =>
  instance.power === "POWER_RUNNING" ? [power(instance, "Restart"), power(instance, "Pause")] : [];

/** @type {Page} */
const Instance = ({ id }) =>
  live(
    () => vm.call("Instances/GetInstance", { instance: id, checks_references: true }),
    (instance) => [
      heading(
        nameOf(instance),
        [togglePower(instance), ...runningActions(instance), deleteInstance(instance)],
        instanceState(instance),
      ),
      warningBanners(instance.broken_references),
      tabs({
        Summary: () => [html`<${Configuration} instance=${instance} />`, loginCard(instance), volumes(instance)],
        Usage: () => instanceCharts(instance.id),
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
    usage: ["Usage", CurrentUsage],
    images: ["Images", Images],
    volumes: ["Volumes", () => volumes()],
    backups: ["Backups", () => backups()],
    groups: ["Placement groups", PlacementGroups],
    keys: ["SSH keys", KeyPairs],
  },
  details: { instance: Instance },
};
