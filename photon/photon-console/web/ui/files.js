// Marks the resources that a project file manages, whose edits the next `photon apply` reverts.

import { send } from "../lib/http.js";
import { requestProject, showsAllProjects, state, update } from "../lib/state.js";
import { html, useLayoutEffect } from "../vendor/preact.js";

const INTERVAL_MS = 20_000;

/** The files of one project, by the resources' IDs. Buckets and zones have their names as IDs. */
let known = { project: "", files: /** @type {Map<string, string>} */ (new Map()) };

async function load() {
  const { project } = state;
  if (document.hidden || showsAllProjects()) return;
  const response = await send(`/project-files?${new URLSearchParams({ project: requestProject() })}`, { project });
  const files = new Map(Object.entries(/** @type {Record<string, string>} */ (await response.json())));
  const hasMarks = files.size > 0 || known.files.size > 0;
  known = { project, files };
  if (hasMarks) update();
}

/** Keeps the marks of the selected project current. The pages report a failing service themselves. */
export function useProjectFiles() {
  useLayoutEffect(() => {
    const poll = () => load().catch(() => undefined);
    poll();
    const timer = window.setInterval(poll, INTERVAL_MS);
    return () => clearInterval(timer);
  }, [state.project]);
}

/** @type {(id?: string) => string | undefined} */
export const fileOf = (id = "") => (known.project === state.project ? known.files.get(id) : undefined);

/** @type {(file?: string) => Content} */
export const fileMark = (file) => file && html`<small>in file ${file}</small>`;

/** @type {(file?: string) => Content} */
export const fileBanner = (file) =>
  file &&
  html`<p class="banner warn">The project file <b>${file}</b> manages this. The next <code>photon apply</code> reverts changes to its settings.</p>`;
