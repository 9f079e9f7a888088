// Webhooks, and the subscriptions that send a bucket's events to them.

import { nameOf, storage } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { count } from "../../lib/format.js";
import { requestProject } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { liveTable } from "../../ui/table.js";
import { badge, mono, time } from "../../ui/widgets.js";

const listWebhooks = () => storage.list("Webhooks/ListWebhooks", { project: requestProject() });

/** @type {(webhook?: Store.Webhook) => Action} */
const setWebhook = (webhook) => ({
  label: webhook ? "Replace settings" : "Create webhook",
  subject: webhook?.name,
  text: webhook && "The URL and secrets are not shown, so enter them again. Pending events go to the new URL.",
  fields: [
    ...(webhook ? [] : [{ name: "name", label: "Name", required: true }]),
    { name: "url", label: "URL", required: true, hint: "Such as https://app.example.org/s3-events." },
    { name: "token", label: "Bearer token", type: "password" },
    { name: "signing_secret", label: "Signing secret", type: "password", advanced: true },
    { name: "ca_pem", label: "CA certificate (PEM)", type: "textarea", advanced: true },
    {
      name: "pending_events_max",
      label: "Pending events, at most",
      type: "number",
      value: webhook && Number(webhook.pending_events_max),
      hint: "At the limit, S3 requests that cause events fail. Empty: 100,000.",
      advanced: true,
    },
  ],
  command: ({ name = webhook?.name, url, ...input }) =>
    photon("storage webhook set", [name], {
      url,
      "token-file": input.token && "token.txt",
      "signing-secret-file": input.signing_secret && "secret.txt",
      ca: input.ca_pem && "ca.pem",
      "max-pending": input.pending_events_max,
    }),
  run: ({ name = webhook?.name, url, ...input }) =>
    storage.call("Webhooks/PutWebhook", { project: requestProject(), name, url, ...input }),
});

/** @type {RowAction<Store.Webhook>} */
const deleteWebhook = ({ name, project }) => ({
  label: "Delete",
  subject: name,
  danger: true,
  text: "This cannot be undone.",
  fields: [{ name: "force", label: "Discard its pending events", type: "checkbox" }],
  command: (input) => photon("storage webhook delete", [name], input),
  run: ({ force }) => storage.call("Webhooks/DeleteWebhook", { project, name, force }),
});

/** @param {Store.Webhook} webhook */
function webhookState({ pending_events, pending_events_max, error }) {
  if (Number(pending_events) === 0 && !error) return badge("idle", "good");
  if (Number(pending_events) >= Number(pending_events_max)) return badge("full", "bad", error);
  return error ? badge("failing", "bad", error) : badge("delivering", "good");
}

export const Webhooks = () =>
  liveTable(listWebhooks, {
    noun: "webhooks",
    empty: "Create a webhook, then choose its events on a bucket's Events tab.",
    key: ({ project, name }) => `${project}/${name}`,
    actions: [setWebhook()],
    columns: {
      Name: ({ name }) => name,
      Receiver: ({ origin }) => mono(origin),
      State: webhookState,
      Pending: (row) => `${count(row.pending_events)} of ${count(row.pending_events_max)}`,
      Oldest: (row) => time(row.oldest_event_unix_ms),
      ARN: ({ arn }) => mono(arn),
    },
    rowActions: (row) => [setWebhook(row), deleteWebhook(row)],
  });

/** @param {string} text */
const eventTypes = (text = "") =>
  text
    .split(/[\s,]+/)
    .filter(Boolean)
    .map((type) => `s3:${type.replace(/^s3:/, "")}`);

/** @type {(bucket: string) => Action} */
const subscribe = (bucket) => ({
  label: "Add subscription",
  subject: bucket,
  fields: [
    { name: "webhook", label: "Webhook", required: true, options: async () => (await listWebhooks()).map(nameOf) },
    { name: "events", label: "Event types", hint: "Empty: ObjectCreated:* and ObjectRemoved:*." },
    { name: "prefix", label: "Key prefix" },
    { name: "suffix", label: "Key suffix" },
    { name: "format", label: "Format", options: Object.entries({ aws: "AWS", minio: "MinIO" }) },
  ],
  command: ({ webhook, events, ...flags }) =>
    photon("storage event add", [bucket, webhook], { event: eventTypes(events), ...flags }),
  run: ({ webhook, events, ...input }) =>
    storage.call("Webhooks/CreateSubscription", { bucket, webhook, events: eventTypes(events), ...input }),
});

/** @param {string} bucket */
export function bucketEvents(bucket) {
  const load = async () =>
    (await listWebhooks()).flatMap(({ subscriptions }) => subscriptions).filter((row) => row.bucket === bucket);
  return liveTable(load, {
    noun: "subscriptions",
    empty: "Send this bucket's events to a webhook of its project.",
    actions: [subscribe(bucket)],
    columns: {
      ID: ({ id }) => id,
      Webhook: ({ webhook }) => webhook,
      Events: ({ events }) => events.join(", "),
      Keys: ({ prefix, suffix }) => mono(`${prefix}*${suffix}`),
      Format: ({ format }) => format,
    },
    rowActions: ({ id }) => [
      deletion(
        id,
        photon("storage event remove", [bucket, id]),
        () => storage.call("Webhooks/DeleteSubscription", { bucket, id }),
        { label: "Remove", text: "Its pending events are still delivered." },
      ),
    ],
  });
}
