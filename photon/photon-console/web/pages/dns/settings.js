// A zone's DNSSEC, secondaries and TSIG keys.

import { dns, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { date, words } from "../../lib/format.js";
import { state } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { liveTable, table } from "../../ui/table.js";
import { badge, card, copyable, facts, mono, saveButton, secrets, time, warningBanners } from "../../ui/widgets.js";
import { handOver, ownerOf } from "../users/credentials.js";

/** @type {(zone: string) => Action} */
const importKeys = (zone) => ({
  label: "Import keys",
  subject: zone,
  text: "Signs the zone with its keys from another provider, so that the DS record at the registrar stays valid.",
  fields: [
    {
      name: "files",
      label: "Key files",
      type: "files",
      required: true,
      hint: "BIND's .key and .private files, or Knot's .pem files and a file with the zone's DNSKEY records.",
    },
  ],
  command: ({ files = [] }) => photon("dns dnssec import", [zone, ...files.map(nameOf)]),
  async run({ files }) {
    const read = async (/** @type {File} */ file) => ({ name: file.name, text: await file.text() });
    return dns.call("DnssecKeys/ImportDnssecKeys", { zone, files: await Promise.all(files.map(read)) });
  },
  result: ({ ds, notes }) => [copyable("DS record", ds), warningBanners(notes)],
});

/** @type {(zone: string) => Action} */
const exportKeys = (zone) => ({
  label: "Export keys",
  subject: zone,
  text: "The private keys let their holder forge this zone's records. The export is recorded in the audit log.",
  fields: [
    {
      name: "format",
      label: "Format",
      options: [
        ["bind", "BIND"],
        ["pem", "PEM"],
      ],
    },
  ],
  command: ({ format }) => photon("dns dnssec export", [zone, "keys"], { format }),
  run: ({ format }) => dns.call("DnssecKeys/RevealDnssecKeys", { zone, format }),
  result: ({ files, notes }) => [files.map(saveButton), warningBanners(notes)],
});

/** @type {(zone: string, status: Dns.Dnssec) => Actions} */
function dnssecActions(zone, status) {
  /** @type {(label: string, verb: string, method: "EnableDnssec" | "ConfirmDs" | "RollDnssecKey" | "DisableDnssec", more: Partial<Action>) => Action} */
  const action = (label, verb, method, more) => ({
    label,
    subject: zone,
    command: ({ role, now, force }) => photon(`dns dnssec ${verb}`, [zone, role], { now, force }),
    run: (input) => dns.call(`ZoneSettings/${method}`, { zone, ...input }),
    ...more,
  });
  return [
    status.state !== "signed" &&
      action("Enable DNSSEC", "enable", "EnableDnssec", { text: "Afterwards, give the DS record to your registrar." }),
    status.state === "unsigned" && importKeys(zone),
    status.action &&
      action("Confirm DS", "confirm-ds", "ConfirmDs", {
        text: status.action,
        fields: [
          {
            name: "force",
            label: "Do not look the DS up",
            type: "checkbox",
            hint: "If the parent lacks the change, validating resolvers will reject the zone.",
          },
        ],
      }),
    status.state !== "unsigned" && exportKeys(zone),
    status.state === "signed" &&
      action("Roll key", "rollover", "RollDnssecKey", {
        fields: [
          {
            name: "role",
            label: "Key",
            options: [
              ["zsk", "Zone-signing key"],
              ["ksk", "Key-signing key"],
            ],
          },
        ],
      }),
    status.state !== "unsigned" &&
      action("Disable DNSSEC", "disable", "DisableDnssec", {
        danger: true,
        fields: [
          {
            name: "now",
            label: "Stop signing at once",
            type: "checkbox",
            hint: "Validating resolvers reject the zone while its parent still has a DS record.",
          },
        ],
      }),
  ];
}

/** @param {Dns.Dnssec} status */
function dnssecState({ state: word, problem, action }) {
  if (problem) return badge(`${word}, failing`, "bad");
  if (action) return badge(`${word}, waiting for the parent`, "warn");
  return badge(word, word === "signed" ? "good" : "neutral");
}

/** @param {string} zone */
export const dnssec = (zone) =>
  live(
    () => dns.call("ZoneSettings/GetDnssec", { zone }),
    (status) => [
      card(
        "DNSSEC",
        [
          facts({ State: dnssecState(status), "Signatures expire": date(status.signatures_expire_unix_ms) }),
          warningBanners([status.problem, status.action, ...status.notes].filter(Boolean)),
          status.ds && copyable("DS record", status.ds),
        ],
        dnssecActions(zone, status),
      ),
      table(status.keys, {
        noun: "signing keys",
        heading: "Signing keys",
        empty: "Enable DNSSEC to sign this zone.",
        columns: {
          Tag: (key) => key.tag,
          Role: (key) => key.role,
          Algorithm: (key) => key.algorithm,
          State: (key) => key.state,
          "Next step": (key) => time(key.next_unix_ms),
        },
      }),
    ],
  );

/** @param {string} zone */
export const secondaries = (zone) =>
  liveTable(() => dns.list("ZoneSettings/ListSecondaries", { zone }), {
    noun: "secondaries",
    key: ({ address }) => address,
    heading: "Secondaries",
    empty: "Create a TSIG key for transfers, then an operator adds the servers that follow this zone.",
    actions: [
      {
        label: "Add secondary",
        role: "admin",
        subject: zone,
        fields: [
          { name: "address", label: "Address", required: true },
          {
            name: "key",
            label: "TSIG key",
            blank: "None",
            options: dns.names("ZoneSettings/ListTsigKeys", (key) => key.transfer, { zone }),
          },
        ],
        command: ({ address, key }) => photon("dns secondary add", [zone, address], { key }),
        run: ({ address, key }) => dns.call("ZoneSettings/AddSecondary", { zone, address, key }),
      },
    ],
    columns: {
      Address: (row) => mono(row.address),
      Key: (row) => row.key,
      "Notified serial": (row) => row.notified_serial,
      "Served serial": (row) => row.served_serial,
      "Lag (s)": (row) => row.lag_s,
      Error: (row) => row.error || row.query_error,
    },
    rowActions: ({ address }) => [
      deletion(
        address,
        photon("dns secondary remove", [zone, address]),
        () => dns.call("ZoneSettings/RemoveSecondary", { zone, address }),
        { label: "Remove", role: "admin" },
      ),
    ],
  });

/** @type {(zone: string) => Action} */
const createTsigKey = (zone) => ({
  label: "Create TSIG key",
  subject: zone,
  fields: [
    NAME,
    { name: "transfer", label: "Allow zone transfers", type: "checkbox" },
    { name: "update", label: "Allow dynamic updates", type: "checkbox" },
    { name: "names", label: "Only these names", hint: "For certbot: _acme-challenge.*", when: (input) => input.update },
    { name: "types", label: "Only these types", hint: "For certbot: TXT", when: (input) => input.update },
  ],
  command: ({ name, names, types, ...flags }) =>
    photon("dns key create", [zone, name], { ...flags, name: words(names), type: words(types) }),
  run: ({ name, names, types, ...rights }) =>
    dns.call("ZoneSettings/CreateTsigKey", { zone, key: { name, ...rights, names: words(names), types: words(types) } }),
  result: ({ name, algorithm, secret }) => [secrets({ Secret: secret }), facts({ Name: name, Algorithm: algorithm })],
});

/** @param {string} zone */
export const tsigKeys = (zone) =>
  liveTable(() => dns.list("ZoneSettings/ListTsigKeys", { zone }), {
    noun: "TSIG keys",
    heading: "TSIG keys",
    empty: "Create a key for secondaries, nsupdate or certbot.",
    actions: [createTsigKey(zone)],
    columns: {
      Name: nameOf,
      Algorithm: (key) => key.algorithm,
      Rights: (key) => [key.transfer && "transfer", key.update && "update"].filter(Boolean).join(", "),
      "Limited to": (key) => mono([...key.names, ...key.types]),
      Owner: ownerOf,
    },
    rowActions: ({ name, owner }) => [
      handOver(name, state.owner, owner),
      deletion(name, photon("dns key delete", [zone, name]), () => dns.call("ZoneSettings/DeleteTsigKey", { zone, name })),
    ],
  });
