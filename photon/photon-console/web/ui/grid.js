// One page of a table: its rows, sortable headers, and the selection with its bulk actions.

import { count } from "../lib/format.js";
import { ALL_PROJECTS, inProject, route, state } from "../lib/state.js";
import { html, useState } from "../vendor/preact.js";
import { bulkActions } from "./bulk.js";
import { fileMark, fileOf } from "./files.js";
import { button, link, permitted } from "./widgets.js";

/**
 * @typedef {{column: string, isDescending: boolean}} Order
 * @typedef {{id?: string, name?: string, project_id?: string, project_name?: string}} Identity
 */

/**
 * In the view of all projects, a row's links and actions stay in its own project.
 * @param {Identity} row
 */
function projectOf({ project_id, project_name }) {
  if (state.project !== ALL_PROJECTS || state.isGlobal) return state.project;
  return project_name || state.projectNames.get(project_id ?? "") || project_id || ALL_PROJECTS;
}

/**
 * Returns the table's columns. In the view of all projects, the second one is the project.
 * @type {<Row extends object>(rows: Row[], spec: Table<Row>) => Table<Row>["columns"]}
 */
export function columnsOf(rows, { columns }) {
  const isMixed = state.project === ALL_PROJECTS && rows.some((row) => projectOf(row) !== ALL_PROJECTS);
  if (!isMixed) return columns;
  const [first, ...others] = Object.entries(columns).map(([title, cell]) => ({
    [title]: (/** @type {any} */ row) => inProject(projectOf(row), () => cell(row)),
  }));
  /** @param {Identity} row */
  const Project = (row) =>
    projectOf(row) !== ALL_PROJECTS && link(projectOf(row), route().path, { ...route().parameters, project: projectOf(row) });
  return Object.assign(first, { Project }, ...others);
}

/** @type {(title: string, order?: Order, sort?: (order: Order) => void) => Content} */
function header(title, order, sort) {
  if (!sort) return html`<th scope="col">${title}</th>`;
  const isCurrent = order?.column === title;
  const direction = isCurrent && (order.isDescending ? "descending" : "ascending");
  const toggle = () => sort({ column: title, isDescending: isCurrent && !order.isDescending });
  return html`<th scope="col" aria-sort=${direction || undefined}><button class="sort" onClick=${toggle}>${title}</button></th>`;
}

/** @type {(label: string, isChecked: boolean, change: (isChecked: boolean) => void) => Content} */
const checkbox = (label, isChecked, change) =>
  html`<input type="checkbox" aria-label=${label} checked=${isChecked} onChange=${() => change(!isChecked)} />`;

/**
 * `rows` are shown. `matches` are those of all pages; a selected row that is not among them is left alone.
 * @template {object} Row
 * @param {{rows: Row[], matches?: Row[], spec: Table<Row>, order?: Order, sort?: (order: Order) => void}} props
 */
export function Grid({ rows, matches = rows, spec, order, sort }) {
  const [keys, setKeys] = useState(/** @type {Set<string | undefined>} */ (new Set()));
  const { noun, rowActions } = spec;
  /** @type {(row: Row & Identity) => string | undefined} */
  const keyOf = (row) => spec.key?.(row) ?? row.id ?? row.name;
  const selected = matches.filter((row) => keys.has(keyOf(row)));
  // A resource that gets the name of a deleted one must not inherit its selection.
  if (selected.length < keys.size) setKeys(new Set(selected.map(keyOf)));
  if (!rows.length) return html`<div class="empty"><strong>No ${noun}</strong><p>${spec.empty}</p></div>`;

  /** @type {(row: Row & Identity) => string | undefined} */
  const fileOfRow = (row) => fileOf(row.id ?? (/buckets|zones/.test(noun) ? row.name : ""));
  /** @type {(row: Row) => BoundAction[]} */
  const actionsOf = (row) =>
    inProject(projectOf(row), () => permitted(rowActions?.(row) ?? [])).map((action) => ({ ...action, file: fileOfRow(row) }));
  /** @type {(changed: Row[], isSelected: boolean) => void} */
  function select(changed, isSelected) {
    const next = new Set(keys);
    for (const row of changed) next[isSelected ? "add" : "delete"](keyOf(row));
    setKeys(next);
  }
  const columns = Object.entries(columnsOf(matches, spec));
  const actions = rows.map(actionsOf);
  const isSelectable = matches.length > 1 && actions.flat().some(({ isBulk }) => isBulk);
  /** @type {(row: Row, index: number) => Content} */
  function line(row, index) {
    const subject = actions[index].find(({ isBulk }) => isBulk)?.subject;
    const box = subject && checkbox(`Select ${subject}`, keys.has(keyOf(row)), (isChecked) => select([row], isChecked));
    return html`<tr key=${keyOf(row)}>
      ${isSelectable && html`<td class="select">${box}</td>`}
      ${columns.map(([title, cell], column) => html`<td data-title=${title}><div>${cell(row) || "–"}${column === 0 && fileMark(fileOfRow(row))}</div></td>`)}
      ${rowActions && html`<td class="actions"><div class="buttons">${actions[index].map((action) => button(action))}</div></td>`}
    </tr>`;
  }
  const isPageSelected = rows.every((row) => keys.has(keyOf(row)));
  const toolbar = html`<div class="selection" role="group" aria-label="Selection">
    <span role="status">${count(selected.length)} selected</span>
    ${selected.length < matches.length && html`<button onClick=${() => select(matches, true)}>Select all ${count(matches.length)}</button>`}
    <button onClick=${() => select(matches, false)}>Clear</button>
    <div class="buttons">
      ${bulkActions(selected.flatMap(actionsOf), noun).map(([action, total]) => button(action, false, `${action.label} (${total})`))}
    </div>
  </div>`;
  return html`<div class="scroll"><table aria-label=${noun}>
    <thead><tr>
      ${isSelectable && html`<td class="select">${checkbox("Select this page", isPageSelected, (isChecked) => select(rows, isChecked))}</td>`}
      ${columns.map(([title]) => header(title, order, sort))}
      ${rowActions && html`<th scope="col"><span class="unseen">Actions</span></th>`}
    </tr></thead>
    <tbody>${rows.map(line)}</tbody>
  </table></div>
  ${selected.length > 0 && toolbar}`;
}

/** @type {<Row extends object>(rows: Row[], spec: Table<Row>) => Content} */
export const grid = (rows, spec) => html`<${Grid} rows=${rows} spec=${spec} />`;
