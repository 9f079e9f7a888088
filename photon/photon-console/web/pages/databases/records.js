// A namespace's records, one page at a time. Keys and values are text, or `base64:…` as in the CLI.

import { base64, db, UNSCOPED } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { ApiError } from "../../lib/http.js";
import { deletion } from "../../ui/dialog.js";
import { grid } from "../../ui/grid.js";
import { live } from "../../ui/live.js";
import { pager, searchBox } from "../../ui/table.js";
import { amount, buttons } from "../../ui/widgets.js";
import { html, useState } from "../../vendor/preact.js";

const PAGE_SIZE = 25;
const PREVIEW_BYTES = 120;
const BINARY_PREFIX = "base64:";
const KEY_BYTES_MAX = 4096;
/** @type {[string, number][]} */
const UNITS = [
  ["d", 86_400],
  ["h", 3600],
  ["min", 60],
  ["s", 1],
];

/**
 * Formats a `bytes` field. `isCut` allows an incomplete last character.
 * @type {(encoded: string, isCut?: boolean) => string}
 */
function toText(encoded, isCut = false) {
  const bytes = Uint8Array.from(atob(encoded), (character) => character.charCodeAt(0));
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
    return text.startsWith(BINARY_PREFIX) ? BINARY_PREFIX + encoded : text;
  } catch {
    return BINARY_PREFIX + encoded;
  }
}

/** @type {(text?: string) => Promise<string>} */
const fromText = async (text = "") =>
  text.startsWith(BINARY_PREFIX) ? text.slice(BINARY_PREFIX.length) : ((await base64(text)) ?? "");

/** @param {Db.RecordWithTtl} record */
function preview({ value }) {
  const isCut = atob(value).length >= PREVIEW_BYTES;
  return toText(value, isCut) + (isCut ? "…" : "");
}

/** @param {number} ms */
function timeLeft(ms) {
  const seconds = Math.ceil(ms / 1000);
  const [name, length] = UNITS.find(([, length]) => seconds >= 2 * length) ?? ["s", 1];
  return `${Math.floor(seconds / length)} ${name}`;
}

/** @type {(namespace: Db.ProjectNamespace) => Action} */
const writeRecord = ({ name, full_name }) => ({
  label: "Write record",
  text: "A record with this key is replaced.",
  fields: [
    { name: "key", label: "Key", required: true, hint: "For binary data, use base64:…" },
    { name: "value", label: "Value", type: "textarea" },
    {
      name: "seconds",
      label: "Time to live (seconds)",
      type: "number",
      hint: "The record is deleted after this time. Empty: it is permanent.",
      apiNames: ["ttl_ms"],
    },
  ],
  command: ({ key, value = "", seconds }) => photon("db record put", [name, key, value], { ttl: unit(seconds, "s") }),
  async run({ key, value, seconds }) {
    if (seconds === 0) throw new ApiError({ message: "Enter at least 1, or nothing.", field: "seconds" });
    const batch = { ...UNSCOPED, namespace: full_name };
    const write = { key: await fromText(key), put: await fromText(value) };
    // A permanent record needs no upgraded nodes.
    if (!seconds) return db.call("KvCas/Commit", { ...batch, writes: [write] });
    return db.call("KvCas/CommitWithTtl", { ...batch, writes: [{ ...write, ttl_ms: seconds * 1000 }] });
  },
});

/** @type {(namespace: Db.ProjectNamespace, record: Db.RecordWithTtl) => Action} */
const deleteRecord = ({ name, full_name }, { key }) =>
  deletion(toText(key), photon("db record delete", [name, toText(key)]), () =>
    db.call("KvCas/Commit", { ...UNSCOPED, namespace: full_name, writes: [{ key, delete: true }] }),
  );

/** @type {(namespace: string, prefix: string, start: string) => Promise<Db.ScanWithTtlResponse>} */
async function readPage(namespace, prefix, start) {
  const first = await fromText(prefix);
  // One byte longer than any key, so that it follows all keys with the prefix.
  const end_key = first && btoa(atob(first).padEnd(KEY_BYTES_MAX + 1, "\xff"));
  const range = { start_key: start || first, end_key, limit: PAGE_SIZE, value_bytes_max: PREVIEW_BYTES };
  return db.call("KvCas/ScanWithTtl", { ...UNSCOPED, namespace, ...range });
}

/** @type {(props: {namespace: Db.ProjectNamespace}) => Content} */
export function RecordBrowser({ namespace }) {
  const [view, setView] = useState({ prefix: "", starts: [""] });
  const { prefix, starts } = view;
  /** @type {Table<Db.RecordWithTtl>} */
  const spec = {
    noun: "records",
    key: (record) => record.key,
    empty: prefix ? "No key starts with this text." : "Applications write records with the project's token.",
    columns: {
      Key: (record) => toText(record.key),
      Value: preview,
      Version: (record) => record.version,
      "Time left": (record) => Number(record.ttl_ms) > 0 && amount(record.ttl_ms, timeLeft),
    },
    rowActions: (record) => [deleteRecord(namespace, record)],
  };
  const listing = live(
    async () => ({ ...(await readPage(namespace.full_name, prefix, starts.at(-1) ?? "")), trail: starts }),
    ({ records, next_key, trail }) => [
      grid(records, spec),
      pager(`Page ${trail.length}`, trail.length - 1, Boolean(next_key), (page) =>
        setView({ prefix, starts: [...trail, next_key].slice(0, page + 1) }),
      ),
    ],
    [view],
  );
  return html`<section class="card">
    <header>
      ${searchBox("Search by prefix", prefix, (text) => setView({ prefix: text, starts: [""] }))}
      ${buttons([writeRecord(namespace)], true)}
    </header>
    ${listing}
  </section>`;
}
