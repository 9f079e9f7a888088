// Tables with search, sorting and paging. All three are in the URL, so that they survive Back and a reload.

import { ROWS_MAX } from "../lib/api.js";
import { count } from "../lib/format.js";
import { replaceParameters, route, state, update } from "../lib/state.js";
import { html, useMemo } from "../vendor/preact.js";
import { columnsOf, Grid } from "./grid.js";
import { live } from "./live.js";
import { buttons } from "./widgets.js";

/** @typedef {import("./grid.js").Order} Order */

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

/**
 * The value of the first `amount` in a rendered cell.
 * @type {(content: any) => number | undefined}
 */
function amountOf(content) {
  if (Array.isArray(content)) return content.map(amountOf).find((value) => value !== undefined);
  if (content?.type === "data") return content.props.value;
  return content?.props && amountOf(content.props.children);
}

/**
 * Rows with equal cells keep their order.
 * @type {<Row>(rows: Row[], cell: (row: Row) => Content, isDescending: boolean) => Row[]}
 */
function sorted(rows, cell, isDescending) {
  const entries = rows.map((row) => {
    const content = cell(row);
    return { row, amount: amountOf(content) ?? -1, text: textOf(content) };
  });
  const sign = isDescending ? -1 : 1;
  entries.sort((a, b) => sign * (a.amount - b.amount || compare(a.text, b.text)));
  return entries.map(({ row }) => row);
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

/**
 * Reads and writes a table's URL parameters. A page can have several tables, so their names start with its heading.
 * @param {string} [heading]
 */
function viewOf(heading) {
  const prefix = heading ? `${heading}.` : "";
  const { parameters } = route();
  const sort = parameters[`${prefix}sort`] ?? "";
  return {
    search: parameters[`${prefix}q`] ?? "",
    page: (parseInt(parameters[`${prefix}page`]) || 1) - 1,
    order: { column: sort.replace(/^-/, ""), isDescending: sort.startsWith("-") },
    /** @param {{q?: string, sort?: string, page?: string}} changes */
    change(changes) {
      const entries = Object.entries({ page: "", ...changes });
      replaceParameters(Object.fromEntries(entries.map(([name, value]) => [prefix + name, value])));
      update();
    },
  };
}

/** @type {<Row extends import("./grid.js").Identity>(props: {rows: Row[], spec: Table<Row>}) => Content} */
function DataTable({ rows, spec }) {
  const view = viewOf(spec.heading);
  const { search, order } = view;
  const matches = useMemo(() => {
    const needle = search.trim().toLowerCase();
    const columns = columnsOf(rows, spec);
    const cells = Object.values(columns);
    const found = rows.filter(
      (row) => !needle || row.id === needle || cells.some((cell) => textOf(cell(row)).toLowerCase().includes(needle)),
    );
    found.sort((a, b) => compare(a.name ?? "", b.name ?? ""));
    return Object.hasOwn(columns, order.column) ? sorted(found, columns[order.column], order.isDescending) : found;
  }, [rows, search, order.column, order.isDescending, state.projectNames]);
  const page = Math.max(0, Math.min(view.page, Math.ceil(matches.length / PAGE_SIZE) - 1));
  const start = page * PAGE_SIZE;
  const end = Math.min(start + PAGE_SIZE, matches.length);
  const isSearchable = !spec.heading || rows.length > PAGE_SIZE / 2 || search;
  /** @param {Order} chosen */
  const sort = ({ column, isDescending }) => view.change({ sort: isDescending ? `-${column}` : column });
  return html`<section class="card">
    <header>
      ${spec.heading && html`<h2>${spec.heading}</h2>`}
      ${isSearchable && searchBox(`Search ${spec.noun}`, search, (q) => view.change({ q }))}
      ${buttons(spec.actions ?? [], !spec.heading)}
    </header>
    ${rows.length >= ROWS_MAX && html`<p class="banner warn">Only the first ${count(rows.length)} are loaded. The CLI lists all.</p>`}
    <${Grid} rows=${matches.slice(start, end)} matches=${matches} order=${order} sort=${sort}
      spec=${rows.length ? { ...spec, empty: "Nothing matches the search." } : spec} />
    ${pager(`${start + 1}–${end} of ${count(matches.length)}`, page, end < matches.length, (to) => view.change({ page: `${to + 1}` }))}
  </section>`;
}

/** @type {<Row extends object>(rows: Row[], spec: Table<Row>) => Content} */
export const table = (rows, spec) => html`<${DataTable} rows=${rows} spec=${spec} />`;

/** @type {<Row extends object>(load: () => Promise<Row[]>, spec: Table<Row>) => Content} */
export const liveTable = (load, spec) => live(load, (rows) => table(rows, spec));
