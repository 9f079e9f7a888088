// Tables with search and paging.

import { ROWS_MAX } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, useMemo, useState } from "../vendor/preact.js";
import { live } from "./live.js";
import { buttons } from "./widgets.js";

const PAGE_SIZE = 25;
const { compare } = new Intl.Collator("en", { numeric: true });

/**
 * The text of a rendered cell, so that a search finds what the user sees.
 * @type {(content: any) => string}
 */
function textOf(content) {
  if (Array.isArray(content)) return content.map(textOf).join(" ");
  return content?.props ? textOf(content.props.children) : `${content || ""}`;
}

/** @type {(rows: Resource[], spec: Table) => Content} */
export function grid(rows, { noun, columns, rowActions, empty }) {
  if (!rows.length) return html`<div class="empty"><strong>No ${noun}</strong><p>${empty}</p></div>`;
  /** @param {Resource} row */
  const line = (row) => html`<tr key=${row.id}>
    ${Object.entries(columns).map(([title, cell]) => html`<td data-title=${title}><div>${cell(row) || "–"}</div></td>`)}
    ${rowActions && html`<td class="actions">${buttons(rowActions(row))}</td>`}
  </tr>`;
  return html`<table aria-label=${noun}>
    <thead><tr>
      ${Object.keys(columns).map((title) => html`<th scope="col">${title}</th>`)}
      ${rowActions && html`<th scope="col"><span class="unseen">Actions</span></th>`}
    </tr></thead>
    <tbody>${rows.map(line)}</tbody>
  </table>`;
}

/** @type {(label: string, value: string, change: (value: string) => void) => Content} */
export const searchBox = (
  label,
  value,
  change,
) => html`<input type="search" aria-label=${label} placeholder=${label} value=${value}
  onInput=${(/** @type {{target: HTMLInputElement}} */ event) => change(event.target.value)} />`;

/** @type {(text: string, page: number, hasNext: boolean, go: (page: number) => void) => Content} */
export const pager = (text, page, hasNext, go) =>
  (page > 0 || hasNext) &&
  html`<footer>
  <span role="status">${text}</span>
  <button disabled=${page === 0} onClick=${() => go(page - 1)}>Previous</button>
  <button disabled=${!hasNext} onClick=${() => go(page + 1)}>Next</button>
</footer>`;

/** @type {(props: {rows: Resource[], spec: Table}) => Content} */
function DataTable({ rows, spec }) {
  const [view, setView] = useState({ search: "", page: 0 });
  const matches = useMemo(() => {
    const [needle, cells] = [view.search.trim().toLowerCase(), Object.values(spec.columns)];
    const found = rows.filter(
      (row) => !needle || row.id === needle || cells.some((cell) => textOf(cell(row)).toLowerCase().includes(needle)),
    );
    return found.sort((a, b) => compare(a.name ?? "", b.name ?? ""));
  }, [rows, view.search]);
  const page = Math.max(0, Math.min(view.page, Math.ceil(matches.length / PAGE_SIZE) - 1));
  const [start, end] = [page * PAGE_SIZE, Math.min((page + 1) * PAGE_SIZE, matches.length)];
  const isSearchable = !spec.heading || rows.length > PAGE_SIZE / 2 || view.search;
  return html`<section class="card">
    <header>
      ${spec.heading && html`<h2>${spec.heading}</h2>`}
      ${isSearchable && searchBox(`Search ${spec.noun}`, view.search, (search) => setView({ search, page: 0 }))}
      ${buttons(spec.actions ?? [], !spec.heading)}
    </header>
    ${rows.length >= ROWS_MAX && html`<p class="banner warn">Only the first ${count(rows.length)} are loaded. The CLI lists all.</p>`}
    ${grid(matches.slice(start, end), rows.length ? { ...spec, empty: "Nothing matches the search." } : spec)}
    ${pager(`${start + 1}–${end} of ${count(matches.length)}`, page, end < matches.length, (to) => setView({ ...view, page: to }))}
  </section>`;
}

/** @type {(rows: Resource[], spec: Table) => Content} */
export const table = (rows, spec) => html`<${DataTable} rows=${rows} spec=${spec} />`;

/** @type {(load: () => Promise<Resource[]>, spec: Table) => Content} */
export const liveTable = (load, spec) => live(load, (rows) => table(rows, spec));
