// Backups of instances, and their schedule.

import { nameOf, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { bytes, count, date } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { liveTable } from "../../ui/table.js";
import { card, facts, size, time } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { listInstanceTargets } from "../backups/targets.js";
import { keyFlags, NETWORK, SSH_KEY } from "./launch.js";
import { operate } from "./lifecycle.js";

const remoteTargets = async () => (await listInstanceTargets()).map(nameOf).sort();
/** @type {Field} */
const TARGET = { name: "target", label: "Target", options: remoteTargets, blank: "local" };

/** @type {RowAction<Vm.Instance>} */
const backUp = (instance) => ({
  label: "Back up now",
  subject: nameOf(instance),
  text: "Closing this browser tab cancels the backup.",
  fields: [TARGET],
  command: (input) => photon("vm backup create", [nameOf(instance)], input),
  async run({ target }, task) {
    const cancellation = new AbortController();
    task.cancel = () => cancellation.abort();
    const last = await vm.stream(
      "Transfers/CreateBackup",
      { instance: instance.id, target },
      (update) =>
        task.report(
          `${bytes(update.done_bytes)} of ${bytes(update.total_bytes)}`,
          Number(update.done_bytes) / Number(update.total_bytes),
        ),
      cancellation.signal,
    );
    if (!last?.result_id) throw new Error("The backup was interrupted.");
  },
});

/** @type {RowAction<Vm.Instance>} */
function schedule(instance) {
  const { interval_s = 86_400, keep = 7, target = "" } = instance.backup_schedule ?? {};
  return {
    label: "Set schedule",
    subject: nameOf(instance),
    fields: [
      {
        name: "hours",
        label: "Interval (hours)",
        type: "number",
        value: Math.ceil(interval_s / 3600),
        hint: "Empty: no scheduled backups.",
      },
      { name: "keep", label: "Backups to keep", type: "number", value: keep, required: true },
      { ...TARGET, value: target === "local" ? "" : target },
    ],
    command: ({ hours, ...rest }) =>
      photon("vm backup schedule", [nameOf(instance)], hours ? { every: `${hours}h`, ...rest } : { off: true }),
    run: ({ hours, keep, target }) =>
      vm.call("Backups/ScheduleBackups", {
        instance: instance.id,
        schedule: hours ? { interval_s: hours * 3600, keep, target: target || "local" } : undefined,
      }),
  };
}

/** @type {(target: string, instance?: Vm.Instance) => Content} */
const backupsIn = (target, instance) =>
  liveTable(async () => (await vm.list("Backups/ListBackups", { target, instance: instance?.id })).reverse(), {
    noun: "backups",
    heading: `Target: ${target || "local"}`,
    empty: "Choose “Back up now” on an instance's Backups tab.",
    columns: {
      Instance: (row) => row.instance_name,
      Created: (row) => time(row.created_unix_ms),
      Size: (row) => size(row.size_bytes),
      Transferred: (row) => size(row.transferred_bytes),
      Kind: (row) => (row.is_scheduled ? "scheduled" : "manual"),
    },
    rowActions: ({ id, instance_name, created_unix_ms }) => [
      {
        label: "Restore",
        subject: instance_name,
        text: "This creates a new instance.",
        fields: [NAME, NETWORK, SSH_KEY],
        command: ({ name, network, key }) => photon("vm backup restore", [id, name], { target, network, ...keyFlags(key) }),
        run: ({ name, network, key }, task) =>
          operate(task, "Instances/CreateInstance", {
            name,
            key_pairs: key && [key],
            backup: id,
            backup_target: target,
            interfaces: network && [{ network }],
          }),
      },
      deletion(`backup of ${instance_name}, ${date(created_unix_ms)}`, photon("vm backup delete", [id], { target }), () =>
        vm.call("Backups/DeleteBackup", { backup: id, target }),
      ),
    ],
  });

/** @param {Vm.Instance} [instance] Only its backups. */
export function backups(instance) {
  const plan = instance?.backup_schedule;
  const summary = plan
    ? facts({
        Interval: `${count(plan.interval_s / 3600)} h`,
        Kept: plan.keep,
        "Last attempt": date(plan.last_attempt_unix_ms),
        Error: plan.error,
      })
    : "No scheduled backups.";
  return [
    instance && card("Schedule", summary, [backUp(instance), schedule(instance)]),
    live(remoteTargets, (targets) =>
      ["", ...targets].map((target) => html`<div key=${target}>${backupsIn(target, instance)}</div>`),
    ),
  ];
}
