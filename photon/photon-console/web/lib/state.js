// The application's state, and the location in the URL's fragment. The URL decides which project a tab works in.

/** Selects all projects in place of a name. */
export const ALL_PROJECTS = "*";
/** Stands for a project in which the user has no role. No project has this ID. */
export const NO_PROJECT = "0".repeat(32);

/**
 * @typedef {{id: string, name: string, role: string}} Membership A project, and the user's role in it.
 * @typedef {object} Identity
 * @property {string | null} id Of a user. A token has none.
 * @property {string} name
 * @property {string} role In the selected project.
 * @property {string | null} project The ID of a member's project.
 * @property {boolean} isOperator
 * @property {Membership[]} [memberships] Of a user who is not an operator.
 */

export const state = {
  /** @type {Identity | undefined} */
  user: undefined,
  /** The name of the selected project, or a member's own. Its ID stands in for a name that is not known. */
  project: "",
  /** Project names by ID. */
  projectNames: /** @type {Map<string, string>} */ (new Map()),
  /** Whether the current section shows resources outside the selected project. */
  isGlobal: false,
  /** In such a section, the project that owns everything on the current page, if one does. */
  owner: "",
  /** Shown on the login page. */
  notice: "",
  /** @type {BoundAction | undefined} */
  action: undefined,
  /** @type {{lines: string[], answer: (isAccepted: boolean) => void} | undefined} */
  question: undefined,
  /** @type {Task[]} */
  tasks: [],
};

/** `change`: render again. `refresh`: load all visible data again. */
export const events = new EventTarget();

/** @param {Partial<typeof state>} [changes] */
export function update(changes) {
  Object.assign(state, changes);
  events.dispatchEvent(new Event("change"));
}

export const refresh = () => events.dispatchEvent(new Event("refresh"));
/** Whether the user's token is valid for all projects. */
export const spansProjects = () => !state.user?.project;

/** @type {(role?: Action["role"] | "editor") => boolean} */
export function hasRole(role = "viewer") {
  const roles = ["viewer", "editor", "admin"];
  const ownRank = roles.indexOf(state.user?.role ?? "");
  if (role === "operator") return Boolean(state.user?.isOperator) && ownRank === roles.indexOf("admin");
  return ownRank >= roles.indexOf(role);
}

/** @type {(audience?: Audience) => boolean} */
export function isAmong(audience) {
  if (audience === "admin") return spansProjects();
  return !audience || Boolean(state.user?.isOperator || (audience === "user" && state.user?.id));
}

/** @type {string | undefined} */
let scope;

/** The project of the requests, commands and links that are being built. */
export const currentProject = () => scope ?? state.project;
export const showsAllProjects = () => currentProject() === ALL_PROJECTS;
/** The project as requests name it. It is empty for all projects, and for a member's token, which implies it. */
export const requestProject = () => ((spansProjects() || state.user?.memberships) && !showsAllProjects() ? currentProject() : "");

/** @param {string} project A name or ID. */
export const membershipOf = (project) => state.user?.memberships?.find(({ id, name }) => project === name || project === id);

/**
 * Makes `project` the current one until `work` returns or first awaits.
 * @type {<T>(project: string, work: () => T) => T}
 */
export function inProject(project, work) {
  const outer = scope;
  scope = project;
  try {
    return work();
  } finally {
    scope = outer;
  }
}

/** @type {(path: string, parameters?: Record<string, string>) => string} */
export const href = (path, parameters) => `#/${path}?${new URLSearchParams({ project: currentProject(), ...parameters })}`;

export function route() {
  const [path, query] = location.hash.slice(2).split("?");
  const [section, page] = path.split("/");
  return { path, section, page, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * Changes the URL's parameters without a new history entry. An empty value removes its parameter.
 * @param {Record<string, string>} changes
 */
export function replaceParameters(changes) {
  const { path, parameters } = route();
  const entries = Object.entries({ ...parameters, ...changes }).filter(([, value]) => value);
  history.replaceState(null, "", href(path, Object.fromEntries(entries)));
}

/**
 * Opens the current list in another project.
 * @param {string} project
 */
export function selectProject(project) {
  const { path, section, parameters } = route();
  location.hash = href(parameters.id ? section : path, { project });
}
