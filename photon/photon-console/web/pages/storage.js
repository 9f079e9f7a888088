// Buckets, access keys, webhooks and disks.

import { nameOf, storage, UNSCOPED } from "../lib/api.js";
import { photon, unit } from "../lib/command.js";
import { bytes, count, fromEnum } from "../lib/format.js";
import { ApiError } from "../lib/http.js";
import { confirmDeletion } from "../lib/interruptions.js";
import { Bucket } from "../lib/s3.js";
import { requestProject } from "../lib/state.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable } from "../ui/table.js";
import { amount, badge, facts, heading, link, meter, mono, secrets, size, tabs, time } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { ObjectBrowser } from "./storage/objects.js";
import { bucketSettings, replicationState } from "./storage/settings.js";
import { storageStatus } from "./storage/status.js";
import { bucketEvents, Webhooks } from "./storage/webhooks.js";
import { handOver, ownerOf } from "./users/credentials.js";

/**
 * These lists have no project filter, so operators get all projects' rows.
 * @returns {(row: {project: string, project_name: string}) => boolean}
 */
function projectFilter() {
  const project = requestProject();
  return (row) => !project || [row.project_name, row.project].includes(project);
}

export async function listBuckets() {
  const isInProject = projectFilter();
  return (await storage.list("Buckets/ListBuckets")).filter(isInProject);
}

async function listKeys() {
  const isInProject = projectFilter();
  return (await storage.list("AccessKeys/ListAccessKeys")).filter(isInProject);
}

/** @type {Action} */
export const createBucket = {
  label: "Create bucket",
  fields: [{ ...NAME, hint: "3 to 63 lower-case letters, digits, dots and hyphens." }],
  command: ({ name }) => photon("storage bucket create", [name]),
  run({ name }) {
    // S3 would read this as the upload of an empty object.
    if (name.includes("/")) throw new ApiError({ field: "name", message: "A bucket's name cannot contain a slash." });
    return new Bucket(name).request("PUT");
  },
};

/** @type {RowAction<Store.Bucket>} */
const deleteBucket = ({ name }) => ({
  label: "Delete",
  subject: name,
  danger: true,
  isBulk: true,
  text: "This cannot be undone.",
  fields: [{ name: "recursive", label: "Delete all its objects and versions too", type: "checkbox" }],
  command: (input) => photon("storage bucket delete", [name], input),
  async run({ recursive }, task) {
    const bucket = new Bucket(name);
    if (recursive) {
      await confirmDeletion("bucket", name);
      await bucket.deleteAll("", true, task);
    }
    await bucket.request("DELETE");
  },
});

const Buckets = () =>
  liveTable(listBuckets, {
    noun: "buckets",
    empty: "Create a bucket, then upload files here or with any S3 client.",
    actions: [createBucket],
    columns: {
      Name: ({ name }) => link(name, "storage/bucket", { id: name }),
      Objects: (row) => amount(row.objects),
      Size: (row) => (row.quota?.bytes ? meter("Size", row.bytes, row.quota.bytes, bytes) : size(row.bytes)),
      Replication: replicationState,
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [deleteBucket(row)],
  });

/** @type {Page} */
const BucketPage = ({ id, prefix = "" }) => [
  heading(id),
  tabs({
    Objects: () => html`<${ObjectBrowser} key=${prefix} name=${id} prefix=${prefix} />`,
    Events: () => bucketEvents(id),
    Settings: () => live(listBuckets, (rows) => rows.filter(({ name }) => name === id).map(bucketSettings)),
  }),
];

/** @type {Field[]} */
const KEY_FIELDS = [
  { name: "comment", label: "Comment" },
  { name: "days", label: "Expires in (days)", type: "number", hint: "Empty: never.", apiNames: ["lifetime_s"] },
  { name: "bucket", label: "Bucket", blank: "All", options: async () => (await listBuckets()).map(nameOf) },
  { name: "prefix", label: "Key prefix", when: ({ bucket }) => bucket },
  { name: "is_read_only", label: "Read-only", type: "checkbox" },
  {
    name: "is_append_only",
    label: "Append-only",
    type: "checkbox",
    hint: "For backup clients: the key can never destroy a version. The bucket needs versioning.",
    when: ({ bucket, is_read_only }) => bucket && !is_read_only,
  },
];

/** @param {Values} input */
const keyFlags = ({ comment, bucket, prefix, days, is_read_only, is_append_only }) => ({
  comment,
  bucket,
  prefix,
  "read-only": is_read_only,
  "append-only": is_append_only,
  "expires-in": unit(days || undefined, "d"),
});

/** @param {Values} input */
const keyRequest = ({ comment, bucket, prefix, days }) => ({
  project: requestProject(),
  comment,
  bucket,
  prefix,
  lifetime_s: days ? days * 86_400 : undefined,
});

/** @type {Action} */
const createKey = {
  label: "Create access key",
  fields: KEY_FIELDS,
  command: (input) => photon("storage key create", [], keyFlags(input)),
  run({ is_read_only, is_append_only, ...input }) {
    const request = keyRequest(input);
    if (is_append_only) return storage.call("Protection/CreateAppendOnlyKey", request);
    if (input.days || input.bucket || is_read_only)
      return storage.call("AccessKeys/CreateScopedAccessKey", { ...request, is_read_only });
    return storage.call("AccessKeys/CreateAccessKey", { project: request.project, comment: request.comment });
  },
  result: ({ key, secret_key, endpoint, region }) => [
    secrets({ "Access key": key.id, "Secret key": secret_key }),
    facts({ Endpoint: endpoint, Region: region }),
  ],
};

/** @type {Action} */
const importKey = {
  label: "Import access key",
  text: "The clients of another S3 service, such as MinIO, then keep their credentials.",
  fields: [
    { name: "id", label: "Access key", required: true },
    { name: "secret_key", label: "Secret key", type: "password", required: true },
    ...KEY_FIELDS,
  ],
  command: (input) => photon("storage key import", [input.id], { "secret-key-file": "secret.txt", ...keyFlags(input) }),
  run: ({ id, secret_key, is_read_only, is_append_only, ...input }) =>
    storage.call("KeyImports/ImportAccessKey", { ...keyRequest(input), id, secret_key, is_read_only, is_append_only }),
};

const AccessKeys = () =>
  liveTable(listKeys, {
    noun: "access keys",
    empty: "Create a key for each application that uses S3.",
    actions: [createKey, importKey],
    columns: {
      "Access key": ({ id }) => id,
      Name: ({ name, instance }) => (instance ? `${name} of instance ${instance}` : name),
      Comment: ({ comment }) => mono(comment),
      Rights: (row) => (row.is_read_only ? "read" : `read, ${row.scope?.is_append_only ? "append" : "write"}`),
      Scope: ({ scope }) => (scope?.bucket ? mono(`${scope.bucket}/${scope.prefix}`) : "all buckets"),
      Owner: ownerOf,
      Expires: ({ scope }) => time(scope?.expires_unix_ms) || "never",
    },
    rowActions: ({ id, project_name, owner }) => [
      handOver(id, project_name, owner),
      deletion(id, photon("storage key delete", [id]), () => storage.call("AccessKeys/DeleteAccessKey", { id }), {
        text: "Applications and presigned URLs that use it stop working.",
      }),
    ],
  });

/** @type {(id: string) => Action} */
export const removeDisk = (id) => ({
  label: "Remove",
  subject: id,
  danger: true,
  isGlobal: true,
  text: "Only for a disk that is empty or gone for good. It stays out until you add it again.",
  fields: [{ name: "loses", label: "Remove it even if objects would be lost", type: "checkbox" }],
  command: ({ loses }) => photon("storage disk remove", [id], { ...UNSCOPED, "accept-data-loss": loses }),
  run: ({ loses }) => storage.call("Disks/RemoveDisk", { id, accepts_data_loss: loses }),
});

/** @param {Store.Disk} disk */
function diskHealth({ state, is_standby, failure, warnings }) {
  const word = is_standby && state === "DISK_STATE_USED" ? "standby" : fromEnum(state, "DISK_STATE");
  const detail = [failure, ...warnings].filter(Boolean).join("; ");
  if (failure || word === "failed") return badge(word === "used" ? "not writable" : word, "bad", detail);
  return badge(word, word === "used" && !detail ? "good" : "warn", detail);
}

/** @type {(disk: Store.Disk) => Actions} */
function diskActions({ id, state: diskState }) {
  const cancel = diskState === "DISK_STATE_DRAINING";
  return [
    {
      label: cancel ? "Use again" : "Drain",
      subject: id,
      isGlobal: true,
      fields: cancel ? [] : [{ name: "reduces", label: "Accept fewer copies if too few disks remain", type: "checkbox" }],
      command: ({ reduces }) =>
        photon("storage disk drain", [id], { ...UNSCOPED, cancel, "no-wait": !cancel, "reduce-redundancy": reduces }),
      run: ({ reduces }) => storage.call("Disks/DrainDisk", { id, is_cancelled: cancel, reduces_redundancy: reduces }),
    },
    removeDisk(id),
  ];
}

const diskTable = () =>
  liveTable(() => storage.list("Disks/ListDisks"), {
    noun: "disks",
    empty: "Start LightningSTOR on a node to add its disk.",
    columns: {
      Disk: ({ id }) => mono(id),
      Address: ({ address }) => address,
      Folder: ({ folder }) => mono(folder),
      State: diskHealth,
      Usage: (disk) =>
        disk.used_bytes && meter("Usage", disk.used_bytes, Number(disk.used_bytes) + Number(disk.free_bytes), bytes),
      "Slots in sync": (disk) => `${count(disk.slots - disk.filling_slots)} of ${count(disk.slots)}`,
    },
    rowActions: diskActions,
  });

const Disks = () => [storageStatus(), diskTable()];

/** @type {Section} */
export const objectStorage = {
  title: "Storage",
  icon: "database",
  tabs: {
    buckets: ["Buckets", Buckets],
    keys: ["Access keys", AccessKeys],
    webhooks: ["Webhooks", Webhooks],
    disks: ["Disks", Disks, "admin"],
  },
  details: { bucket: BucketPage },
};
