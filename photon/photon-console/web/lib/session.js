// Who the user is, beyond what the console's server knows, and which project the URL selects.

import { cloud, net, storage, vm } from "./api.js";
import { membershipOf, NO_PROJECT, replaceParameters, route, spansProjects, state, update } from "./state.js";

/** Looks up the name of a member's project, at whichever service answers first. */
export async function loadOwnProject() {
  const id = state.user?.project;
  if (!id || state.projectNames.has(id)) return;
  const rpc = "Projects/GetProject";
  const project = await Promise.any([net.call(rpc, {}), vm.call(rpc, {}), storage.call(rpc, {}).then(({ project }) => project)]);
  update({ projectNames: new Map([[id, project?.name ?? id]]) });
}

/** Only operators may list projects. Returns the names. */
export async function loadProjects() {
  if (!state.user?.isOperator) return undefined;
  const projects = await cloud.list("Projects/ListProjects", {});
  const projectNames = new Map(projects.map(({ id, name }) => [id, name]));
  if (`${[...projectNames]}` !== `${[...state.projectNames]}`) update({ projectNames });
  return [...projectNames.values()].sort();
}

/**
 * Selects one of a user's projects. One without a role stays selected, so that the page can say so.
 * @type {(user: import("./state.js").Identity, requested: string) => void}
 */
function adoptMembership(user, requested) {
  const last = membershipOf(localStorage.getItem("project") ?? "") ?? user.memberships?.[0];
  const project = requested || state.project || (last?.name ?? "");
  const membership = membershipOf(project);
  if (membership && membership.name !== state.project) localStorage.setItem("project", membership.name);
  state.project = membership?.name ?? project;
  user.project = membership?.id ?? NO_PROJECT;
  user.role = membership?.role ?? "viewer";
  if (requested !== state.project) replaceParameters({ project: state.project });
}

/** Takes the project from the URL. A URL without one gets the member's own, or the one that this browser used last. */
export function adoptProject() {
  const requested = route().parameters.project;
  if (state.user?.memberships) return adoptMembership(state.user, requested ?? "");
  const ownId = state.user?.project ?? "";
  const previous = state.project;
  if (spansProjects()) {
    state.project = requested || previous || localStorage.getItem("project") || "default";
    if (state.project !== previous) localStorage.setItem("project", state.project);
  } else {
    state.project = state.projectNames.get(ownId) ?? ownId;
  }
  const isOwn = !requested || requested === ownId || requested === previous;
  if (isOwn && requested !== state.project) replaceParameters({ project: state.project });
}
