// The record editor and the change log.

import { dns } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { lines } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { grid } from "../../ui/grid.js";
import { live } from "../../ui/live.js";
import { liveTable, pager } from "../../ui/table.js";
import { badge, mono, time, warningBanners } from "../../ui/widgets.js";
import { html, useState } from "../../vendor/preact.js";

const TYPES = ["A", "AAAA", "CNAME", "MX", "TXT", "NS", "SRV", "CAA", "PTR", "HTTPS", "SVCB", "TLSA", "SSHFP", "DS"];

/** @type {(current?: Dns.RecordSet) => Field[]} */
const dataFields = (current) => [
  { name: "ttl", label: "TTL (seconds)", type: "number", value: current?.ttl_s ?? 300, required: true },
  { name: "comment", label: "Comment for the history" },
  {
    name: "data",
    label: "Values",
    type: "textarea",
    value: current?.data.join("\n"),
    required: true,
    hint: "One record per line.",
  },
];

/** @type {(verb: string, zone: string, input: Values) => string} */
const command = (verb, zone, { name, type, data, ttl, comment }) =>
  photon(`dns record ${verb}`, [zone, name, type, ...lines(data)], { ttl: unit(ttl, "s"), comment });

/**
 * Fails if another user has changed the record set since it was shown. Without data, deletes it.
 * @type {(zone: string, input: Values) => Promise<Dns.ChangeRecordSetsResponse>}
 */
const change = (zone, { name, type, version, data, ttl, comment }) =>
  dns.call("RecordSets/ChangeRecordSets", {
    zone,
    comment,
    changes: [
      {
        name,
        type,
        version,
        data: lines(data),
        exact_ttl_s: ttl,
        precondition: version ? "PRECONDITION_PRESENT" : "PRECONDITION_ABSENT",
      },
    ],
  });

/**
 * The server's warnings about records that it stored although they look wrong.
 * @param {Dns.ChangeRecordSetsResponse} response
 */
const showNotes = ({ notes }) => notes.length > 0 && [html`<p>The change was stored.</p>`, warningBanners(notes)];

/** @type {(zone: Dns.Zone, row: Dns.RecordSet) => Actions} */
function recordActions({ name: zone, project_name }, row) {
  const subject = `${row.name} ${row.type}${project_name && ` in project ${project_name}`}`;
  const identity = { name: row.name, type: row.type, version: row.version };
  return [
    {
      label: "Edit",
      subject,
      fields: dataFields(row),
      command: (input) => command("update", zone, { ...identity, ...input }),
      run: (input) => change(zone, { ...identity, ...input }),
      result: showNotes,
    },
    deletion(subject, command("delete", zone, identity), () => change(zone, identity), { result: showNotes }),
  ];
}

/** @param {Dns.Zone} zone */
export const recordSets = (zone) =>
  liveTable(() => dns.list("RecordSets/ListRecordSets", { zone: zone.name, page_size: 1000 }), {
    noun: "records",
    key: ({ name, type }) => `${name} ${type}`,
    actions: [
      {
        label: "Add record",
        subject: zone.name,
        fields: [
          { ...NAME, hint: "Such as www, or @ for the zone itself." },
          { name: "type", label: "Type", options: TYPES },
          ...dataFields(),
        ],
        command: (input) => command("create", zone.name, input),
        run: (input) => change(zone.name, input),
        result: showNotes,
      },
    ],
    columns: {
      Name: (row) => mono(row.name),
      Type: (row) => badge(row.type, "neutral"),
      TTL: (row) => `${row.ttl_s}`,
      Values: (row) => mono(row.data),
    },
    rowActions: (row) => (row.type === "SOA" ? [] : recordActions(zone, row)),
  });

/** @type {(sign: string, sets: Dns.RecordSet[]) => string[]} */
const diff = (sign, sets) => sets.map(({ name, ttl_s, type, data }) => `${sign} ${name} ${ttl_s} ${type} ${data.join(", ")}`);

/** @type {Table<Dns.Change>} */
const CHANGES = {
  noun: "changes",
  columns: {
    Time: (row) => time(row.at_unix_ms),
    Serial: (row) => row.serial,
    By: (row) => row.actor,
    Change: (row) => (row.unlisted ? "too large to list" : mono([...diff("−", row.removed), ...diff("+", row.added)])),
    Comment: (row) => row.comment,
  },
};

/** @type {Page} */
export function ChangeLog({ zone }) {
  const [tokens, setTokens] = useState([""]);
  return live(
    () => dns.call("Zones/ListChanges", { zone, page_token: tokens.at(-1) }),
    ({ changes, next_page_token: next }) => html`<section class="card">
    <header><h2>Newest first</h2></header>
    ${grid(changes, CHANGES)}
    ${pager(`Page ${tokens.length}`, tokens.length - 1, Boolean(next), (page) => setTokens([...tokens, next].slice(0, page + 1)))}
  </section>`,
    [tokens],
  );
}
