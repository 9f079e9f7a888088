// The places that store backups: those of the whole cloud, and those to which projects back up their instances.

import { cloud, nameOf, UNSCOPED, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { ApiError } from "../../lib/http.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { liveTable, table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";

/** @type {Field[]} */
const S3_FIELDS = [
  { name: "endpoint", label: "Endpoint", required: true, hint: "Such as https://s3.example.net." },
  { name: "region", label: "Region", value: "us-east-1", required: true },
  { name: "access_key", label: "Access key", required: true },
  { name: "secret_key", label: "Secret key", type: "password", required: true },
  { name: "ca_pem", label: "CA certificate", type: "textarea", hint: "PEM. Default: the nodes' trust stores.", advanced: true },
];

/** @param {Values} input */
const s3Flags = ({ endpoint, region, access_key, secret_key, ca_pem }) => ({
  endpoint,
  region,
  "access-key": access_key,
  "secret-key-file": secret_key && "secret.txt",
  ca: ca_pem && "ca.pem",
});

/** @type {(input: Values) => boolean} */
const isS3 = ({ location = "" }) => location.startsWith("s3://");

/** @type {Action} */
export const addTarget = {
  label: "Add target",
  role: "operator",
  text: "Keep the passphrase and any S3 keys outside this cloud: a restore needs them. A target with the same name is replaced.",
  fields: [
    NAME,
    { name: "location", label: "Location", required: true, hint: "A directory on the voters, or s3://BUCKET/PREFIX." },
    ...S3_FIELDS.map((field) => ({ ...field, when: isS3 })),
    { name: "passphrase", label: "Passphrase", type: "password", required: true, hint: "It encrypts the backups." },
    { name: "repeated", label: "Repeat it", type: "password", required: true },
  ],
  command: (input) =>
    photon("backup target add", [input.name, input.location], { ...s3Flags(input), "passphrase-file": "passphrase.txt" }),
  run({ name, location, passphrase, repeated, ...account }) {
    if (repeated !== passphrase) throw new ApiError({ message: "The two passphrases differ.", field: "repeated" });
    return cloud.call("BackupTargets/AddBackupTarget", { name, location, passphrase, ...account }, { signal: null });
  },
};

/**
 * The other targets hold metadata archives, whose schedules only their own node can set.
 * @type {(targets: Cloud.BackupTarget[]) => string[]}
 */
export const repositoriesAmong = (targets) => targets.filter((target) => target.repository_id).map(nameOf);
export const listRepositories = async () => repositoriesAmong((await cloud.call("Backups/GetBackupStatus", {})).targets);

/** @param {Cloud.BackupTarget[]} targets */
export const targetTable = (targets) =>
  table(targets, {
    noun: "targets",
    heading: "Targets",
    empty: "A target is a directory or an S3 bucket outside this cloud.",
    actions: [addTarget],
    columns: {
      Name: (row) => row.name,
      Format: (row) => (row.repository_id ? "repository" : "metadata archives"),
      Location: (row) => mono(row.location),
      Endpoint: (row) => mono(row.endpoint),
    },
    rowActions: ({ name }) => [
      deletion(name, photon("backup target remove", [name]), () => cloud.call("Backups/DeleteBackupTarget", { name }), {
        label: "Remove",
        role: "operator",
        text: "Its backups are kept.",
      }),
    ],
  });

/** @type {Action} */
const addInstanceTarget = {
  label: "Add instance target",
  role: "operator",
  text: "All projects can back up their instances to it. A target with the same name is replaced.",
  fields: [
    NAME,
    { name: "location", label: "Location", required: true, hint: "s3://BUCKET/PREFIX. The bucket must exist." },
    ...S3_FIELDS,
  ],
  command: (input) => photon("vm backup target add", [input.name, input.location], { ...UNSCOPED, ...s3Flags(input) }),
  run({ name, location, endpoint, access_key, secret_key, ...options }) {
    const [, bucket, prefix] = /^s3:\/\/([^/]+)\/?(.*)$/.exec(location) ?? [];
    if (!bucket) throw new ApiError({ field: "location", message: "Expected s3://BUCKET/PREFIX." });
    return vm.call("Backups/PutBackupTarget", {
      ...UNSCOPED,
      name,
      bucket,
      prefix,
      endpoint,
      access_key,
      secret_key,
      ...options,
    });
  },
};

export async function listInstanceTargets() {
  const targets = await vm.list("Backups/ListBackupTargets", UNSCOPED);
  return targets.filter(({ name }) => name !== "local");
}

export const InstanceTargets = () =>
  liveTable(listInstanceTargets, {
    noun: "instance targets",
    empty: "Without one, the backups that projects take of their instances stay in this cloud.",
    actions: [addInstanceTarget],
    columns: { Name: nameOf, Location: (row) => mono(`s3://${row.bucket}/${row.prefix}`), Endpoint: (row) => mono(row.endpoint) },
    rowActions: ({ name }) => [
      deletion(
        name,
        photon("vm backup target remove", [name], UNSCOPED),
        () => vm.call("Backups/DeleteBackupTarget", { ...UNSCOPED, name }),
        { label: "Remove", role: "operator", text: "Its backups are kept." },
      ),
    ],
  });
