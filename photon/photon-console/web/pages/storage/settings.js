// A bucket's versioning and rollback, quota, ACLs and replication.

import { storage } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { bytes, count, GIB } from "../../lib/format.js";
import { ApiError, xmlText } from "../../lib/http.js";
import { Bucket } from "../../lib/s3.js";
import { deletion } from "../../ui/dialog.js";
import { live } from "../../ui/live.js";
import { badge, card, facts } from "../../ui/widgets.js";
import { policyCard } from "./policy.js";

/** @type {(name: string, isOn: boolean) => Action} */
const toggleVersioning = (name, isOn) => ({
  label: isOn ? "Suspend versioning" : "Enable versioning",
  subject: name,
  text: "Existing versions are kept.",
  command: () => photon("storage bucket versioning", [name, isOn ? "off" : "on"]),
  run: () =>
    new Bucket(name).request(
      "PUT",
      "",
      { versioning: "" },
      { body: `<VersioningConfiguration><Status>${isOn ? "Suspended" : "Enabled"}</Status></VersioningConfiguration>` },
    ),
});

/** @type {(name: string) => Action} */
const rollBack = (name) => ({
  label: "Roll back",
  subject: name,
  text: "Deleted and overwritten objects come back, and newer ones get delete markers. No version is removed.",
  fields: [
    { name: "to", label: "Time (UTC)", required: true, hint: "Such as 2026-01-31T09:00:00Z.", apiNames: ["unix_ms"] },
    { name: "prefix", label: "Key prefix", hint: "Empty: all objects." },
    { name: "keeps_newer", label: "Keep objects that did not exist then", type: "checkbox" },
  ],
  command: ({ to, prefix, keeps_newer }) => photon("storage bucket rollback", [name], { to, prefix, "keep-newer": keeps_newer }),
  async run({ to, prefix, keeps_newer }, task) {
    // The browser would read a time without a zone as local.
    const match = /^\d{4}-\d\d-\d\d(T\d\d:\d\d(:[\d.]+(Z|[+-]\d\d:\d\d)?)?)?$/.exec(to);
    const unixMs = match ? Date.parse(match[1] && !match[3] ? `${to}Z` : to) : NaN;
    if (!(unixMs > 0)) throw new ApiError({ field: "to", message: "Expected a time such as 2026-01-31T09:00:00Z." });
    const total = { restored: 0, deleted: 0 };
    let page_token = "";
    do {
      const page = await storage.call("Protection/RollBackBucket", {
        bucket: name,
        unix_ms: `${unixMs}`,
        prefix,
        keeps_newer,
        page_token,
      });
      total.restored += page.restored.length;
      total.deleted += page.deleted.length;
      task.report(`${total.restored} objects restored, ${total.deleted} deleted`);
      page_token = page.next_page_token;
    } while (page_token);
    return total;
  },
  result: ({ restored, deleted }) => facts({ Restored: count(restored), Deleted: count(deleted) }),
});

/** @type {Record<string, string>} */
const ACL_MODES = {
  off: "Off",
  ignored: "Ignored: uploads with an ACL are accepted",
  private: "On, without public grants",
  public: "On: uploads may make objects public",
};

/** @type {RowAction<Store.Bucket>} */
const setAcls = ({ name, acls: value }) => ({
  label: "Set ACLs",
  subject: name,
  fields: [{ name: "acls", label: "ACLs", value, options: Object.entries(ACL_MODES) }],
  command: ({ acls }) => photon("storage policy acls", [name, acls]),
  run: ({ acls }) => storage.call("Buckets/SetBucketAcls", { bucket: name, acls }),
});

/** @type {RowAction<Store.Bucket>} */
function setQuota({ name, quota }) {
  const currentGib = quota?.bytes && Math.ceil(Number(quota.bytes) / GIB);
  /**
   * A size that is not a whole number of GiB stays exact unless the field is changed.
   * @param {number} [gib]
   */
  const toBytes = (gib) => (gib === undefined ? undefined : gib === currentGib ? quota?.bytes : gib * GIB);
  /** @param {Values} input */
  const isLimited = ({ gib, objects }) => gib !== undefined || objects !== undefined;
  return {
    label: "Set quota",
    subject: name,
    role: "admin",
    text: "Old versions count too. Leave a field empty for no limit.",
    fields: [
      { name: "gib", label: "Size (GiB)", type: "number", value: currentGib },
      { name: "objects", label: "Objects", type: "number", value: quota?.objects },
    ],
    command: (input) =>
      photon(isLimited(input) ? "storage quota set" : "storage quota delete", [name], {
        size: input.gib === currentGib ? quota?.bytes : unit(input.gib, "GiB"),
        objects: input.objects,
      }),
    run: (input) =>
      storage.call("Buckets/SetBucketQuota", {
        bucket: name,
        quota: isLimited(input) ? { bytes: toBytes(input.gib), objects: input.objects } : undefined,
      }),
  };
}

/** @type {RowAction<Store.Bucket>} */
function replicate({ name, replication }) {
  /** @type {Field[]} */
  const fields = [
    { name: "endpoint", label: "Endpoint", required: true, hint: "Such as https://s3.example.org." },
    { name: "region", label: "Region" },
    { name: "bucket", label: "Target bucket", required: true },
    { name: "prefix", label: "Target prefix" },
    { name: "access_key", label: "Access key", required: true },
    { name: "secret_key", label: "Secret key", type: "password", required: true },
    { name: "keeps_deleted", label: "Keep deleted objects at the target", type: "checkbox" },
    { name: "ca_pem", label: "CA certificate (PEM)", type: "textarea", advanced: true },
  ];
  return {
    label: "Set replication",
    subject: name,
    role: "admin",
    fields: fields.map((field) => ({ ...field, value: Reflect.get(replication?.target ?? {}, field.name) })),
    command: ({ bucket, prefix = "", endpoint, region, ...input }) =>
      photon("storage replication set", [name, `s3://${bucket}/${prefix}`], {
        endpoint,
        region,
        "access-key": input.access_key,
        "secret-key-file": "secret.txt",
        ca: input.ca_pem && "ca.pem",
        "keep-deleted": input.keeps_deleted,
      }),
    run: ({ secret_key, endpoint, bucket, prefix, access_key, ...options }) =>
      storage.call("Buckets/SetBucketReplication", {
        bucket: name,
        secret_key,
        target: { endpoint, bucket, access_key, ...options, prefix: prefix?.replace(/\/?$/, "/") },
      }),
  };
}

/** @param {Store.Bucket} bucket */
export function replicationState({ replication }) {
  if (!replication) return undefined;
  const { error, is_scanning, pending_objects, failed_objects, lag_ms } = replication;
  if (replication.is_paused) return badge("paused", "warn", error);
  if (error || Number(failed_objects) > 0) return badge("failing", "bad", error || `${failed_objects} objects failed`);
  if (is_scanning) return badge("initial copy", "warn");
  return Number(pending_objects) > 0
    ? badge("behind", "warn", `${pending_objects} objects, ${count(Number(lag_ms) / 1000)} s`)
    : badge("in sync", "good");
}

/** @param {Store.Bucket} bucket */
export function bucketSettings(bucket) {
  const { name, acls, replication } = bucket;
  const target = replication?.target;
  const stop = deletion(
    name,
    photon("storage replication delete", [name]),
    () => storage.call("Buckets/DeleteBucketReplication", { bucket: name }),
    { label: "Stop replication", role: "admin", text: "The copies at the target stay." },
  );
  return [
    live(
      async () => xmlText(await new Bucket(name).request("GET", "", { versioning: "" }), "Status") || "Off",
      (versioning) =>
        card("Versioning", versioning, [
          toggleVersioning(name, versioning === "Enabled"),
          versioning === "Enabled" && rollBack(name),
        ]),
    ),
    card(
      "Quota",
      facts({
        Size: bucket.quota?.bytes ? bytes(bucket.quota.bytes) : "no limit",
        Objects: bucket.quota?.objects ? count(bucket.quota.objects) : "no limit",
      }),
      [setQuota(bucket)],
    ),
    policyCard(name),
    card("ACLs", ACL_MODES[acls], [setAcls(bucket)]),
    card(
      "Replication",
      replication
        ? facts({ State: replicationState(bucket), Target: target && `${target.endpoint}/${target.bucket}/${target.prefix}` })
        : "Off. An admin can keep a copy of this bucket in any other S3.",
      [replicate(bucket), replication && stop],
    ),
  ];
}
