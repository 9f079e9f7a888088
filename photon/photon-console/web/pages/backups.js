// The backups of the whole cloud: schedules, their results, and targets.

import { cloud } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { bytes, date, words } from "../lib/format.js";
import { deletion } from "../ui/dialog.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { amount, badge, card, copyable, time } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { InstanceTargets, repositoriesAmong, targetTable } from "./backups/targets.js";

const SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };
const KIB = 1024;
const PERIODS = /** @type {const} */ (["daily", "weekly", "monthly"]);

/**
 * Returns the largest unit that divides an interval, and their number.
 * @param {number} seconds
 */
function splitInterval(seconds) {
  const [unit, size] = Object.entries(SECONDS).find(([, size]) => seconds % size === 0) ?? ["s", 1];
  return { every: seconds / size, unit };
}

/** @param {number} seconds */
const intervalText = (seconds) => Object.values(splitInterval(seconds)).join(" ");

/**
 * Without a schedule, the form adds one.
 * @type {(targets: Field["options"], schedule?: Cloud.BackupSchedule) => Action}
 */
export function scheduleForm(targets, schedule) {
  const { every, unit } = splitInterval(Number(schedule?.every_s ?? SECONDS.d));
  const retention = schedule?.retention ?? { last: 7, daily: 0, weekly: 0, monthly: 0 };
  /** @param {Values} input */
  const scheduleName = ({ name, target }) => schedule?.name ?? name ?? target;
  /** @param {Values} input */
  const timeZone = ({ at, zone }) => (at ? zone || "UTC" : undefined);
  return {
    label: schedule ? "Edit" : "Add schedule",
    subject: schedule?.name,
    role: "operator",
    text: "A backup starts now. A schedule with the same name is replaced.",
    fields: [
      { name: "target", label: "Target", value: schedule?.target, required: true, options: targets },
      { name: "name", label: "Name", hint: "Default: the target's name.", when: () => !schedule },
      { name: "every", label: "Every", type: "number", value: every, required: true, apiNames: ["every_s"] },
      {
        name: "unit",
        label: "Unit",
        value: unit,
        options: Object.entries({ d: "days", h: "hours", m: "minutes", s: "seconds" }),
      },
      { name: "at", label: "Time of day", value: schedule?.at, hint: "Such as 02:30." },
      { name: "zone", label: "Time zone", value: schedule?.time_zone, hint: "Default: UTC.", apiNames: ["time_zone"] },
      {
        name: "verify",
        label: "Percent to verify",
        type: "number",
        value: schedule?.verify_percent || undefined,
        apiNames: ["verify_percent"],
      },
      {
        name: "last",
        label: "Latest backups to keep",
        type: "number",
        value: retention.last,
        required: true,
        apiNames: ["retention"],
      },
      ...PERIODS.map((period) => ({
        name: period,
        label: `Also keep ${period}`,
        type: /** @type {const} */ ("number"),
        value: retention[period] || undefined,
      })),
      {
        name: "only",
        label: "Only",
        value: schedule?.only.join(" "),
        hint: "Such as metadata, objects or instances.",
        advanced: true,
      },
      {
        name: "exclude",
        label: "Exclude",
        value: schedule?.exclude.join(" "),
        hint: "Such as bucket:cache or instance:shop/web.",
        advanced: true,
      },
      {
        name: "rate",
        label: "Rate limit (KiB/s)",
        type: "number",
        value: Math.round(Number(schedule?.rate_limit_bytes_per_s) / KIB) || undefined,
        advanced: true,
      },
      {
        name: "stall",
        label: "Stall timeout (seconds)",
        type: "number",
        value: Number(schedule?.stall_timeout_s) || undefined,
        advanced: true,
      },
    ],
    command: (input) =>
      photon("backup schedule", [input.target], {
        name: scheduleName(input) === input.target ? undefined : scheduleName(input),
        every: `${input.every}${input.unit}`,
        at: input.at,
        "time-zone": timeZone(input),
        "verify-percent": input.verify,
        "rate-limit": input.rate ? `${input.rate}KiB` : undefined,
        "stall-timeout": input.stall ? `${input.stall}s` : undefined,
        keep: input.last,
        ...Object.fromEntries(PERIODS.map((period) => [`keep-${period}`, input[period]])),
        only: words(input.only),
        exclude: words(input.exclude),
      }),
    run: ({ target, every, unit, last, daily, weekly, monthly, only, exclude, name, at, zone, verify, rate, stall }) =>
      cloud.call("Backups/PutBackupSchedule", {
        schedule: {
          name: scheduleName({ name, target }),
          target,
          every_s: every * SECONDS[/** @type {keyof typeof SECONDS} */ (unit)],
          at,
          time_zone: timeZone({ at, zone }),
          verify_percent: verify,
          rate_limit_bytes_per_s: rate && rate * KIB,
          stall_timeout_s: stall,
          retention: { last, daily, weekly, monthly },
          only: words(only),
          exclude: words(exclude),
        },
      }),
  };
}

/** @type {(schedule: {name: string, paused: boolean}) => Action} */
export const togglePause = ({ name, paused }) => ({
  label: paused ? "Resume" : "Pause",
  subject: name,
  role: "operator",
  text: "A paused schedule takes and expires no backups.",
  command: () => photon(paused ? "backup resume" : "backup pause", [name]),
  run: () => cloud.call("BackupUpkeep/SetBackupSchedulePaused", { name, paused: !paused }),
});

/** @param {Cloud.BackupSchedule} schedule */
const optionsText = ({ at, time_zone, verify_percent, rate_limit_bytes_per_s }) =>
  [
    at && `at ${at} ${time_zone || "UTC"}`,
    verify_percent && `verifies ${verify_percent}%`,
    Number(rate_limit_bytes_per_s) && `up to ${bytes(rate_limit_bytes_per_s)}/s`,
  ]
    .filter(Boolean)
    .join(", ");

/** @param {Cloud.BackupSchedule} schedule */
const nextRun = ({ paused, due_in_s }) => (paused ? badge("paused", "warn") : time(Date.now() + 1000 * Number(due_in_s)));

/** @param {Cloud.BackupResult} [result] */
function outcome(result) {
  if (!result) return undefined;
  if (result.error) return badge("failed", "bad", result.error);
  if (result.gaps) return badge("incomplete", "warn", `It lacks ${result.gaps}`);
  return result.prune_error ? badge("not pruned", "bad", result.prune_error) : badge("complete", "good");
}

/** @param {Cloud.BackupSchedule} schedule */
const retentionText = ({ retention }) =>
  Object.entries(retention ?? {})
    .flatMap(([period, total]) => (total ? `${total} ${period}` : []))
    .join(", ");

/** @param {Cloud.BackupSchedule} schedule */
const contents = ({ only, exclude }) => [only.join(", ") || "everything", exclude.join(", ")].filter(Boolean).join(" except ");

/** @param {Cloud.BackupStatus} status */
function scheduleTable({ schedules, targets, running_node, running_schedule }) {
  const repositories = repositoriesAmong(targets);
  return table(schedules, {
    noun: "schedules",
    heading: "Schedules",
    empty: "The cloud is not backed up regularly. Add a target, then a schedule.",
    actions: [scheduleForm(repositories)],
    columns: {
      Name: (row) => row.name,
      Target: (row) => row.target,
      Every: (row) => amount(row.every_s, intervalText),
      Options: optionsText,
      Keeps: retentionText,
      Contents: contents,
      "Last result": ({ last_result }) =>
        last_result && [outcome(last_result), html`<small>${date(last_result.finished_unix_ms)}</small>`],
      Next: (row) => (row.name === running_schedule ? badge("running", "warn", running_node) : nextRun(row)),
    },
    rowActions: (row) => [
      repositories.includes(row.target) && scheduleForm(repositories, row),
      togglePause(row),
      deletion(
        row.name,
        photon("backup unschedule", [row.name]),
        () => cloud.call("Backups/DeleteBackupSchedule", { name: row.name }),
        { label: "Unschedule", role: "operator", text: "Its backups are kept." },
      ),
    ],
  });
}

const CloudBackups = () =>
  live(
    () => cloud.call("Backups/GetBackupStatus", {}),
    (status) => [
      scheduleTable(status),
      targetTable(status.targets),
      card("On a voter", [
        html`<p>These commands read the backups themselves, which the console cannot do.</p>`,
        copyable("List the backups", "photon backup list"),
        copyable("Restore one instance", "photon restore TARGET --instance NAME --project PROJECT"),
      ]),
    ],
  );

/** @type {Section} */
export const cloudBackups = {
  title: "Backups",
  icon: "archive",
  audience: "operator",
  isGlobal: true,
  tabs: { schedules: ["Schedules", CloudBackups], instances: ["Instance targets", InstanceTargets] },
};
