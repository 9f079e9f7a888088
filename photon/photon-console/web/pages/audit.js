// The audit log. The server filters and pages it; the filters are in the URL.

import { cloud } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { replaceParameters, requestProject, route, showsAllProjects, spansProjects, update } from "../lib/state.js";
import { grid } from "../ui/grid.js";
import { live } from "../ui/live.js";
import { pager, searchBox } from "../ui/table.js";
import { amount, badge, buttons, link, saveText, warningBanners } from "../ui/widgets.js";
import { html, useState } from "../vendor/preact.js";

const PAGE_SIZE = 50;
const EXPORT_PAGE_SIZE = 2000;
const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
/** @type {Record<string, Tone>} */
const TONES = { ok: "good", denied: "bad", refused: "warn", failed: "bad", unknown: "neutral" };
const SERVICES = ["plasmavmc", "prismnet", "fiberlb", "lightningstor", "flashdns", "photon-join", "flaredb", "chainfire"];

/** @type {(row: Cloud.AuditEntry) => Content} */
const outcome = ({ outcome: name, code }) => badge(name, TONES[name] ?? "neutral", name === "ok" ? "" : code || "not finished");

/** A `name=value` pair, or any other word. A value with spaces is quoted. */
const PAIR = /([^\s="]+=)?((?:"(?:[^"\\]|\\.)*"|\S)+)/g;
const VISIBLE_FIELDS_MAX = 10;

/** @type {(entry: Cloud.AuditEntry) => Content} */
function fieldsOf({ resource }) {
  const pairs = [...resource.matchAll(PAIR)].map(([, name, value]) => [
    html`<code class="pair"><span>${name}</span>${value}</code>`,
    " ",
  ]);
  const folded = pairs.splice(VISIBLE_FIELDS_MAX);
  return resource && [pairs, folded.length > 0 && html`<details><summary>${folded.length} more</summary>${folded}</details>`];
}

/** @type {() => Table<{id: string, entry: Cloud.AuditEntry}>} */
export const entriesTable = () => ({
  noun: "entries",
  empty: "No change matches the filters.",
  columns: {
    Time: ({ entry }) => amount(entry.time_unix_ms, TIME.format),
    User: ({ entry }) => html`${entry.user || html`<i>anonymous</i>`}<small>${entry.address}</small>`,
    ...(showsAllProjects() && { Project: ({ entry }) => entry.project_name || entry.project_id }),
    Action: ({ entry }) =>
      html`${entry.action}<small>${[entry.service, entry.api, entry.node].filter(Boolean).join(" · ")}</small>`,
    Fields: ({ entry }) => fieldsOf(entry),
    Outcome: ({ entry }) => outcome(entry),
  },
});

/**
 * The start of a day in the browser's time zone, or undefined if `date` is not a date.
 * @type {(date: string | undefined, daysLater?: number) => Date | undefined}
 */
function startOfDay(date, daysLater = 0) {
  const time = new Date(`${date}T00:00`);
  time.setDate(time.getDate() + daysLater);
  return time.getTime() > 0 ? time : undefined;
}

function currentFilter() {
  const { q: search, user, service, outcome: result, from, to } = route().parameters;
  return { project: requestProject(), search, user, service, outcome: result, since: startOfDay(from), until: startOfDay(to, 1) };
}

/** @param {ReturnType<typeof currentFilter>} filter */
const toRequest = ({ since, until, ...texts }) => ({
  ...texts,
  since_unix_ms: since?.getTime(),
  until_unix_ms: until?.getTime(),
});

/** @type {(filter: ReturnType<typeof currentFilter>) => Action} */
const exportEntries = (filter) => ({
  label: "Export",
  text: "Saves all entries that match the filters as a CSV file.",
  role: "viewer",
  isGlobal: true,
  command() {
    const { search = "", since, until, ...flags } = filter;
    const period = { since: since?.toISOString(), until: until?.toISOString() };
    return `${photon("audit", search.split(/\s+/).filter(Boolean), { ...flags, ...period, csv: true })} > audit.csv`;
  },
  async run() {
    // The byte order mark tells spreadsheets that the file is UTF-8.
    const parts = ["\ufeff"];
    let page_token = "";
    do {
      const page = await cloud.call("Audit/ExportAuditEntries", {
        ...toRequest(filter),
        page_size: EXPORT_PAGE_SIZE,
        page_token,
      });
      parts.push(page.csv);
      page_token = page.next_page_token;
    } while (page_token);
    saveText("audit.csv", parts.join(""), "text/csv");
  },
});

/** @type {(name: string, value: string) => void} */
function setFilter(name, value) {
  replaceParameters({ [name]: value });
  update();
}

/** @type {(name: string) => object} */
const bind = (name) => ({
  value: route().parameters[name] ?? "",
  onChange: (/** @type {{target: HTMLInputElement}} */ event) => setFilter(name, event.target.value),
});

/** @type {(label: string, name: string, options: string[]) => Content} */
const selectFilter = (label, name, options) => html`<select aria-label=${label} ...${bind(name)}>
  <option value="">Any ${name}</option>
  ${options.map((option) => html`<option key=${option}>${option}</option>`)}
</select>`;

/** @type {(props: {request: ReturnType<typeof toRequest>}) => Content} */
function Entries({ request }) {
  const [tokens, setTokens] = useState([""]);
  const page = tokens.length - 1;
  return live(
    () => cloud.call("Audit/ListAuditEntries", { ...request, page_size: PAGE_SIZE, page_token: tokens[page] }),
    ({ entries, next_page_token: next, unreachable_nodes: nodes }) => html`
      ${nodes.length > 0 && warningBanners([`The latest entries of ${nodes.join(", ")} may be missing.`])}
      ${grid(
        entries.map((entry) => ({ id: entry.id, entry })),
        entriesTable(),
      )}
      ${pager(`Page ${page + 1}`, page, Boolean(next), (to) => setTokens(to > page ? [...tokens, next] : tokens.slice(0, -1)))}`,
    [tokens],
  );
}

/** @type {Page} */
function AuditLog() {
  const filter = currentFilter();
  const request = toRequest(filter);
  const allProjects = link("All projects", "audit", { ...route().parameters, project: "*" });
  return html`${spansProjects() && !showsAllProjects() && html`<p>Changes to users, tokens and nodes are under ${allProjects}.</p>`}
  <section class="card">
    <header>
      ${searchBox("Search entries", filter.search ?? "", (text) => setFilter("q", text))}
      ${searchBox("User or token", filter.user ?? "", (text) => setFilter("user", text))}
      ${selectFilter("Service", "service", SERVICES)}
      ${selectFilter("Outcome", "outcome", Object.keys(TONES))}
      <label>From <input type="date" ...${bind("from")} /></label>
      <label>To <input type="date" ...${bind("to")} /></label>
      ${buttons([exportEntries(filter)])}
    </header>
    <${Entries} key=${JSON.stringify(request)} request=${request} />
  </section>`;
}

/** @type {Section} */
export const auditLog = { title: "Audit log", icon: "scroll-text", tabs: { entries: ["Entries", AuditLog] } };
