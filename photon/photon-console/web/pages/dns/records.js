// The record editor and the change log.

import { dns } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { date, lines } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { grid, liveTable, pager } from "../../ui/table.js";
import { badge, mono } from "../../ui/widgets.js";
import { html, useState } from "../../vendor/preact.js";

const TYPES = ["A", "AAAA", "CNAME", "MX", "TXT", "NS", "SRV", "CAA", "PTR", "HTTPS", "SVCB", "TLSA", "SSHFP", "DS"];

/** @type {(current?: Resource) => Field[]} */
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
    errors: /\bdata\b/,
  },
];

/** @type {(verb: string, zone: string, input: Values) => string} */
const command = (verb, zone, { name, type, data, ttl, comment }) =>
  photon(`dns record ${verb}`, [zone, name, type, ...lines(data)], { "ttl-s": ttl, comment });

/**
 * Fails if somebody else has changed the record set since it was shown. Without data, deletes it.
 * @type {(zone: string, input: Values) => Promise<Resource>}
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

/** @type {(zone: string, row: Resource) => Actions} */
function recordActions(zone, row) {
  const [subject, identity] = [`${row.name} ${row.type}`, { name: row.name, type: row.type, version: row.version }];
  return [
    {
      label: "Edit",
      subject,
      fields: dataFields(row),
      command: (input) => command("update", zone, { ...identity, ...input }),
      run: (input) => change(zone, { ...identity, ...input }),
    },
    deletion(subject, command("delete", zone, identity), () => change(zone, identity)),
  ];
}

/** @param {string} zone */
export const recordSets = (zone) =>
  liveTable(() => dns.list("RecordSets/ListRecordSets", { zone, page_size: 1000 }), {
    noun: "records",
    actions: [
      {
        label: "Add record",
        subject: zone,
        fields: [
          { ...NAME, hint: "Such as www, or @ for the zone itself." },
          { name: "type", label: "Type", options: TYPES },
          ...dataFields(),
        ],
        command: (input) => command("create", zone, input),
        run: (input) => change(zone, input),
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

/** @type {(sign: string, sets: Resource[]) => string[]} */
const diff = (sign, sets) => sets.map(({ name, ttl_s, type, data }) => `${sign} ${name} ${ttl_s} ${type} ${data.join(", ")}`);

/** @type {Table} */
const CHANGES = {
  noun: "changes",
  columns: {
    Time: (row) => date(row.at_unix_ms),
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
