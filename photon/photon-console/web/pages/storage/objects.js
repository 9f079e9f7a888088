// The object browser. It loads one page at a time, whatever the size of the bucket.

import { nameOf, storage } from "../../lib/api.js";
import { photon, quote, unit } from "../../lib/command.js";
import { Bucket } from "../../lib/s3.js";
import { replaceParameters, route } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { grid } from "../../ui/grid.js";
import { live } from "../../ui/live.js";
import { pager, searchBox } from "../../ui/table.js";
import { runTask } from "../../ui/tasks.js";
import { badge, buttons, copyable, icon, link, mono, saveFile, size, time } from "../../ui/widgets.js";
import { AwsV4Signer } from "../../vendor/aws4fetch.js";
import { html, useState } from "../../vendor/preact.js";

/** @typedef {import("../../lib/s3.js").Entry} Entry */

/** @type {(bucket: Bucket, prefix: string) => Action} */
function uploadFiles(bucket, prefix) {
  /** @param {Values} input */
  const folderOf = ({ folder }) => prefix + (folder?.replace(/\/?$/, "/") ?? "");
  return {
    label: "Upload",
    subject: `${bucket.name}/${prefix}`,
    text: "Objects with the same names are replaced.",
    fields: [
      { name: "files", label: "Files", type: "files", required: true },
      { name: "folder", label: "Subfolder" },
    ],
    command: (input) => photon("storage object put", [...input.files.map(nameOf), `${bucket.name}/${folderOf(input)}`]),
    async run(input, task) {
      for (const file of input.files) await bucket.put(folderOf(input) + file.name, file, task);
    },
  };
}

/** @type {(bucket: Bucket, key: string) => Action} */
const share = ({ name, project }, key) => ({
  label: "Share",
  subject: key,
  role: "viewer",
  text: "Anyone with the presigned URL can download the object. To revoke it early, delete its access key.",
  fields: [
    {
      name: "hours",
      label: "Expires in",
      options: [
        ["1", "1 hour"],
        ["24", "1 day"],
        ["168", "7 days"],
      ],
    },
  ],
  command: ({ hours }) => photon("storage object presign", [`${name}/${key}`], { "expires-in": unit(hours, "h") }),
  async run({ hours }) {
    if (/(^|\/)\.\.?(\/|$)/.test(key))
      throw new Error("Browsers rewrite URLs with a “.” or “..” segment, so this key cannot be shared.");
    const scope = { bucket: name, prefix: key.replace(/\*+$/, ""), lifetime_s: hours * 3600, is_read_only: true };
    const created = await storage.call("AccessKeys/CreateScopedAccessKey", { project, comment: "presigned URL", ...scope });
    const url = `${created.endpoint}/${name}/${key.split("/").map(encodeURIComponent).join("/")}?X-Amz-Expires=${scope.lifetime_s}`;
    return new AwsV4Signer({
      url,
      accessKeyId: created.key?.id ?? "",
      secretAccessKey: created.secret_key,
      region: created.region,
      service: "s3",
      signQuery: true,
    }).sign();
  },
  result: ({ url }) => copyable("Presigned URL", `${url}`),
});

/** @type {(bucket: Bucket, object: Entry) => Actions} */
function objectActions(bucket, object) {
  const { key, isFolder, versionId } = object;
  if (versionId) {
    // The CLI has no command for single versions.
    const command = `aws s3api delete-object --bucket ${bucket.name} --key=${quote(key)} --version-id=${quote(versionId)}`;
    return [deletion(key, command, () => bucket.delete(object), { label: "Delete version" })];
  }
  const command = photon("storage object delete", [`${bucket.name}/${key}`], { recursive: isFolder });
  if (isFolder)
    return [
      deletion(key, command, (_, task) => bucket.deleteAll(key, false, task), {
        text: "All objects in this folder are deleted.",
      }),
    ];
  return [share(bucket, key), deletion(key, command, () => bucket.delete(object))];
}

/** @type {(bucket: Bucket, prefix: string, object: Entry) => Content} */
function nameCell(bucket, prefix, object) {
  const name = mono(object.key.slice(prefix.length) || "(folder marker)");
  if (object.isFolder) return link(html`${icon("folder")} ${name}`, "storage/bucket", { id: bucket.name, prefix: object.key });
  if (object.isDeleteMarker) return name;
  /** @param {Event} event */
  function download(event) {
    event.preventDefault();
    // The task list shows a failure.
    runTask(
      `Start download: ${object.key}`,
      () => {},
      () => bucket.downloadUrl(object),
    ).then(saveFile, () => {});
  }
  return html`<a href=${location.hash} title="Download" onClick=${download}>${icon("file")} ${name}</a>`;
}

/** @type {(props: {name: string, prefix: string}) => Content} */
export function ObjectBrowser({ name, prefix }) {
  const bucket = new Bucket(name);
  const { parameters } = route();
  const [view, setView] = useState({ search: parameters.q ?? "", withVersions: "versions" in parameters, markers: [{}] });
  const { search, withVersions, markers } = view;
  /** @param {Partial<typeof view>} changes */
  function restart(changes) {
    const next = { ...view, ...changes, markers: [{}] };
    replaceParameters({ q: next.search, versions: next.withVersions ? "all" : "" });
    setView(next);
  }
  /** @type {Table<Entry>} */
  const spec = {
    noun: "objects",
    key: ({ key, versionId = "" }) => `${versionId}/${key}`,
    empty: search ? "No name starts with this text." : "Upload files here, or with any S3 client.",
    columns: {
      Name: (row) => nameCell(bucket, prefix, row),
      Size: (row) => (row.isDeleteMarker ? "delete marker" : row.size && size(row.size)),
      Modified: (row) => time(row.modified),
    },
    rowActions: (row) => objectActions(bucket, row),
  };
  if (withVersions) spec.columns.Version = (row) => [mono(row.versionId), " ", row.isLatest && badge("latest", "neutral")];

  const folders = prefix.split("/").slice(0, -1);
  const crumbs = [name, ...folders].map((text, depth) => [
    link(text || "(empty)", "storage/bucket", { id: name, prefix: [...folders.slice(0, depth), ""].join("/") }),
    " / ",
  ]);
  const load = async () => ({
    ...(await bucket.list({ prefix: prefix + search, delimiter: "/", ...markers.at(-1) }, withVersions)),
    trail: markers,
  });
  const listing = live(
    load,
    ({ rows, next, trail }) => [
      grid(rows, spec),
      pager(`Page ${trail.length}`, trail.length - 1, Boolean(next), (page) =>
        setView({ ...view, markers: [...trail, next ?? {}].slice(0, page + 1) }),
      ),
    ],
    [view],
  );
  return html`${prefix && html`<nav aria-label="Folders">${crumbs}</nav>`}
    <section class="card">
      <header>
        ${searchBox("Search by prefix", search, (text) => restart({ search: text }))}
        <label><input type="checkbox" checked=${withVersions} onChange=${() => restart({ withVersions: !withVersions })} /> Show versions</label>
        ${buttons([uploadFiles(bucket, prefix)], true)}
      </header>
      ${listing}
    </section>`;
}
