// The list of zones, and the page of one.

import { base64, dns } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { count, words } from "../lib/format.js";
import { spansProjects, state } from "../lib/state.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable } from "../ui/table.js";
import { amount, heading, link, saveText, tabs, time, warningBanners } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { ChangeLog, recordSets } from "./dns/records.js";
import { dnssec, secondaries, tsigKeys } from "./dns/settings.js";

/** @type {Field} */
const ZONE = { ...NAME, hint: "Such as example.org." };

/** @type {Field} */
const OWNER = {
  name: "project",
  label: "Owning project",
  hint: "Its editors manage the zone. Empty: only operators do.",
  when: spansProjects,
};

/** @type {Action} */
const createZone = {
  label: "Create zone",
  fields: [ZONE, { name: "name_servers", label: "Name servers", hint: "Default: ns1 in the zone." }, OWNER],
  command: ({ name, name_servers, project }) =>
    photon("dns zone create", [name], { "name-server": words(name_servers), project: spansProjects() ? project : state.project }),
  run({ name, name_servers, project }) {
    const zone = { name, name_servers: words(name_servers) };
    return project ? dns.call("ProjectZones/CreateProjectZone", { project, zone }) : dns.call("Zones/CreateZone", zone);
  },
};

/** @type {Action["fixes"]} */
export const missingZoneFixes = ({ kind }) => [kind === "create_zone" && { ...createZone, isGlobal: spansProjects() }];

/** @param {Values} input */
const isTransfer = ({ source }) => source === "axfr";

/** @type {Action} */
const importZone = {
  label: "Import zone",
  text: "If the zone exists, all its records are replaced.",
  fields: [
    ZONE,
    {
      name: "source",
      label: "Source",
      when: spansProjects,
      options: [
        ["upload", "A zone file"],
        ["axfr", "Another server (AXFR)"],
      ],
    },
    {
      name: "file",
      label: "Zone file",
      type: "file",
      required: true,
      apiNames: ["zone_file"],
      when: (input) => !isTransfer(input),
    },
    { name: "primary", label: "Server", required: true, hint: "HOST or HOST:PORT.", when: isTransfer },
    { name: "key", label: "TSIG key name", when: isTransfer },
    { name: "secret", label: "TSIG secret", type: "password", required: true, when: ({ key }) => key },
    { name: "algorithm", label: "TSIG algorithm", value: "hmac-sha256", when: ({ key }) => key },
  ],
  command: ({ name, file, primary, key }) =>
    photon("dns zone import", [name, file?.name], { from: primary, "key-file": key && "tsig.key" }),
  async run({ name, file, primary, key, secret, algorithm }, task) {
    /** @param {{stored: Int64, record_sets: Int64}} update */
    const report = ({ stored, record_sets }) =>
      task.report(`${count(stored)} record sets stored`, Number(stored) / Number(record_sets));
    const last = file
      ? await dns.stream("Zones/ImportZoneFile", { name, zone_file: (await base64(file)) ?? "" }, report)
      : await dns.stream("Zones/ImportZoneTransfer", { name, primary, key: key && { name: key, secret, algorithm } }, report);
    if (!last?.zone) throw new Error("The import was interrupted.");
    return last;
  },
  result: ({ records, notes }) => [html`<p>Imported ${count(records)} records.</p>`, warningBanners(notes)],
};

/** @type {RowAction<Dns.Zone>} */
const exportZone = ({ name }) => ({
  label: "Export",
  subject: name,
  role: "viewer",
  command: () => photon("dns zone export", [name]),
  async run() {
    let content = "";
    await dns.stream("Zones/ExportZone", { name }, ({ text }) => (content += text));
    saveText(`${name}zone`, content, "text/dns");
  },
});

/** @type {RowAction<Dns.Zone>} */
const deleteZone = ({ name, project_name }) =>
  deletion(
    project_name && !state.owner ? `${name} in project ${project_name}` : name,
    photon("dns zone delete", [name], { project: project_name }),
    () => dns.call("Zones/DeleteZone", { name }),
    { text: "All its records are deleted. This cannot be undone.", next: "dns" },
  );

/** @type {RowAction<Dns.Zone>} */
const assignZone = ({ name, project_name }) => ({
  label: "Assign",
  subject: name,
  role: "admin",
  fields: [{ ...OWNER, value: project_name }],
  command: ({ project }) => photon(`dns zone ${project ? "assign" : "unassign"}`, [name, project]),
  run: ({ project }) => dns.call("ProjectZones/AssignZone", { name, project }),
});

function Zones() {
  state.owner = spansProjects() ? "" : state.project;
  return liveTable(() => dns.list("Zones/ListZones", { page_size: 1000 }), {
    noun: "zones",
    empty: "Create a zone, or import one from your current provider.",
    actions: [createZone, importZone],
    columns: {
      Name: ({ name }) => link(name, "dns/zone", { id: name }),
      Project: (row) => row.project_name,
      "Record sets": (row) => amount(row.record_sets),
      Serial: (row) => row.serial,
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [assignZone(row), deleteZone(row)],
  });
}

/** @type {Page} */
const Zone = ({ id }) =>
  live(
    () => dns.call("Zones/GetZone", { name: id }),
    (zone) => {
      state.owner = zone.project_name;
      return [
        heading(zone.name, [exportZone(zone), deleteZone(zone)]),
        warningBanners(zone.conditions.flatMap(({ ok, message }) => (ok ? [] : message))),
        tabs({
          Records: () => recordSets(zone),
          History: () => html`<${ChangeLog} zone=${id} />`,
          DNSSEC: () => dnssec(id),
          Transfers: () => [secondaries(id), tsigKeys(id)],
        }),
      ];
    },
  );

/** @type {Section} */
export const zones = { title: "DNS", icon: "globe", isGlobal: true, tabs: { zones: ["Zones", Zones] }, details: { zone: Zone } };
