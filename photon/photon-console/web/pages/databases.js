// The projects' namespaces in FlareDB.

import { db } from "../lib/api.js";
import { photon, unit } from "../lib/command.js";
import { bytes, MIB } from "../lib/format.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable } from "../ui/table.js";
import { amount, heading, link, meter, size } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { RecordBrowser } from "./databases/records.js";

/** @type {Field} */
const SIZE = {
  name: "mib",
  label: "Size (MiB)",
  type: "number",
  required: true,
  hint: "The limit on keys and values. It is reserved in the project's budget.",
  apiNames: ["bytes_max"],
};

/** @type {Action} */
const createNamespace = {
  label: "Create namespace",
  fields: [NAME, SIZE],
  command: ({ name, mib }) => photon("db create", [name], { size: unit(mib, "M") }),
  run: ({ name, mib }) => db.call("ProjectNamespaces/CreateProjectNamespace", { name, bytes_max: mib * MIB }),
};

/** @type {RowAction<Db.ProjectNamespace>} */
const resizeNamespace = ({ name, bytes_max }) => ({
  label: "Resize",
  subject: name,
  fields: [{ ...SIZE, value: Math.ceil(Number(bytes_max) / MIB) }],
  command: ({ mib }) => photon("db resize", [name, unit(mib, "M")]),
  run: ({ mib }) => db.call("ProjectNamespaces/ResizeProjectNamespace", { name, bytes_max: mib * MIB }),
});

/** @type {RowAction<Db.ProjectNamespace>} */
const deleteNamespace = ({ name }) =>
  deletion(
    name,
    photon("db delete", [name], { yes: true }),
    () => db.call("ProjectNamespaces/DeleteProjectNamespace", { name }),
    { text: "All its records are deleted. This cannot be undone." },
  );

const Namespaces = () =>
  liveTable(() => db.list("ProjectNamespaces/ListProjectNamespaces"), {
    noun: "namespaces",
    empty:
      "A namespace holds an application's keys and values. It needs db space, which an operator grants under Projects, Quotas.",
    key: (row) => row.full_name,
    actions: [createNamespace],
    columns: {
      Name: ({ name }) => link(name, "databases/namespace", { id: name }),
      Records: (row) => amount(row.keys),
      Usage: (row) => meter(`Usage of ${row.name}`, row.bytes, row.bytes_max, bytes),
      History: (row) => size(row.history_bytes),
    },
    rowActions: (row) => [resizeNamespace(row), deleteNamespace(row)],
  });

/** @type {Page} */
const Namespace = ({ id }) =>
  live(
    () => db.call("ProjectNamespaces/GetProjectNamespace", { name: id }),
    (namespace) => [heading(namespace.name, [resizeNamespace(namespace)]), html`<${RecordBrowser} namespace=${namespace} />`],
  );

/** @type {Section} */
export const databases = {
  title: "Database",
  icon: "table",
  tabs: { namespaces: ["Namespaces", Namespaces] },
  details: { namespace: Namespace },
};
