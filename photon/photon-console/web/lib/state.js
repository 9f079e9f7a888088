// The application's state, and the location in the URL's fragment.

export const state = {
  /** @type {{name: string, role: string, project: string | null} | undefined} */
  user: undefined,
  /** The project that requests name. Empty for members, whose token implies it. */
  project: "",
  /** Shown on the login page. */
  notice: "",
  /** @type {Action | undefined} */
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
export const isOperator = () => !state.user?.project;

/** @param {string} project */
export function selectProject(project) {
  localStorage.setItem("project", project);
  update({ project });
}

/** @type {(path: string, parameters?: Record<string, string>) => string} */
export const href = (path, parameters) => `#/${path}${parameters ? `?${new URLSearchParams(parameters)}` : ""}`;

export function route() {
  const [path, query] = location.hash.slice(2).split("?");
  const [section, page] = path.split("/");
  return { section, page, parameters: Object.fromEntries(new URLSearchParams(query)) };
}
