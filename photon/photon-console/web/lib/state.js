// The application's state, and the location in the URL's fragment. The URL decides which project a tab works in.

/** Selects all projects in place of a name. */
export const ALL_PROJECTS = "*";

export const state = {
  /**
   * `project` is the ID of a member's project.
   * @type {{name: string, role: string, project: string | null, isOperator?: boolean} | undefined}
   */
  user: undefined,
  /** The name of the selected project, or a member's own. Its ID stands in for a name that is not known. */
  project: "",
  /** Project names by ID. */
  projectNames: /** @type {Map<string, string>} */ (new Map()),
  /** Whether the current section shows resources outside the selected project. */
  isGlobal: false,
  /** Shown on the login page. */
  notice: "",
  /** @type {BoundAction | undefined} */
  action: undefined,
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
export const isAmong = (audience) => !audience || (audience === "admin" ? spansProjects() : Boolean(state.user?.isOperator));

/** @type {string | undefined} */
let scope;

/** The project of the requests, commands and links that are being built. */
export const currentProject = () => scope ?? state.project;
export const showsAllProjects = () => currentProject() === ALL_PROJECTS;
/** The project as requests name it. It is empty for all projects, and for a member, whose token implies it. */
export const requestProject = () => (spansProjects() && !showsAllProjects() ? currentProject() : "");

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
