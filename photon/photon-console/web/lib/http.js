// Requests to the console's server, and the session that they carry.

import { currentProject, membershipOf, NO_PROJECT, state, update } from "./state.js";

const TIMEOUT_MS = 40_000;

/** @type {AbortSignal | undefined} */
let scopeSignal;

/**
 * Applies a signal to the requests that `start` sends before its first await.
 * @type {<T>(signal: AbortSignal, start: () => T) => T}
 */
export function withSignal(signal, start) {
  scopeSignal = signal;
  try {
    return start();
  } finally {
    scopeSignal = undefined;
  }
}

export class ApiError extends Error {
  /**
   * `field` is the name of a form's field. The API's own field is in `details`.
   * @param {{code?: string, message: string, field?: string, details?: {type: string, debug: ErrorDetail}[]}} error
   */
  constructor({ code = "invalid_argument", message, field, details = [] }) {
    super(message);
    this.code = code;
    this.field = field;
    /** @type {ErrorDetail} */
    this.detail = details.find(({ type }) => type === "photon.advice.v1.ErrorDetail")?.debug ?? {};
  }
}

/** @type {(error: unknown) => ApiError} */
export const asApiError = (error) =>
  error instanceof ApiError
    ? error
    : new ApiError({ code: "unknown", message: error instanceof Error ? error.message : String(error) });

/** Returns this browser's credential. That of a user names the project in which the request acts. */
export function sessionId(project = currentProject()) {
  const id = localStorage.getItem("session") ?? "";
  return id && state.user?.memberships ? `${id}.${membershipOf(project)?.id ?? NO_PROJECT}` : id;
}

const unreachable = () => new ApiError({ code: "unavailable", message: "The request got no answer, so its outcome is unknown." });

/** @type {(text: string) => Element} */
export const parseXml = (text) => new DOMParser().parseFromString(text, "text/xml").documentElement;
/** @type {(parent: Element, name: string) => string} */
export const xmlText = (parent, name) => parent.querySelector(`:scope > ${name}`)?.textContent ?? "";

/**
 * Reads an error of a JSON API or of S3.
 * @type {(status: number, body: string) => ApiError}
 */
export function parseError(status, body) {
  if (body.startsWith("{")) return new ApiError(JSON.parse(body));
  const xml = parseXml(body);
  return new ApiError({ code: xmlText(xml, "Code"), message: xmlText(xml, "Message") || `HTTP status ${status}` });
}

/** @typedef {RequestInit & {project?: string}} SendOptions `project` selects a user's role. Default: the URL's. */

/** @type {(url: string, project?: string) => string} */
const authorization = (url, project) =>
  `Bearer ${sessionId(project || new URL(url, location.origin).searchParams.get("project") || undefined)}`;

/** @type {(url: string, options?: SendOptions) => Promise<Response>} */
async function fetchOrThrow(url, { project, ...options } = {}) {
  const headers = { authorization: authorization(url, project), ...options.headers };
  const signal = scopeSignal ?? AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(url, { method: "POST", signal, ...options, headers }).catch(() => {
    throw unreachable();
  });
  if (!response.ok) throw parseError(response.status, await response.text());
  return response;
}

/** @type {(url: string, options?: SendOptions) => Promise<Response>} */
export const send = (url, options) =>
  fetchOrThrow(url, options).catch(async (error) => {
    // One service may not know a new token yet, so the console's server decides whether the session is over.
    if (error.code === "unauthenticated") await loadSession();
    throw error;
  });

/**
 * Sends a file with progress, which `fetch` cannot report. Returns the ETag.
 * @type {(method: string, url: string, body: Blob, task: Task, progress: (bytes: number) => void) => Promise<string>}
 */
export function upload(method, url, body, task, progress) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    request.setRequestHeader("authorization", authorization(url));
    request.upload.onprogress = (event) => progress(event.loaded);
    request.onerror = () => reject(unreachable());
    request.onabort = () => reject(new Error("The upload was cancelled."));
    request.onload = () =>
      request.status === 200
        ? resolve(request.getResponseHeader("etag") ?? "")
        : reject(parseError(request.status, request.responseText));
    task.cancel = () => request.abort();
    request.send(body);
  });
}

/**
 * Returns who is logged in. A user who has several roles in a project gets the highest.
 * @returns {Promise<import("./state.js").Identity>}
 */
async function fetchIdentity() {
  const identity = await (await fetchOrThrow("/session", { method: "GET" })).json();
  if (!identity.id || identity.isOperator) return identity;
  /** @type {Cloud.User} */
  const { roles } = await (await fetchOrThrow("/api/photon.cloud.v1.UserSessions/GetCurrentUser", { body: "{}" })).json();
  const memberships = new Map();
  for (const { project_id: id, project_name: name, role } of roles) {
    if (id && memberships.get(id)?.role !== "editor") memberships.set(id, { id, name, role });
  }
  return { ...identity, memberships: [...memberships.values()].sort((a, b) => a.name.localeCompare(b.name)) };
}

/**
 * What does not depend on the selected project.
 * @param {import("./state.js").Identity} [identity]
 */
const fingerprint = (identity) =>
  JSON.stringify([identity?.id, identity?.name, identity?.memberships ?? [identity?.role, identity?.project]]);

export async function loadSession() {
  try {
    const user = await fetchIdentity();
    if (fingerprint(user) === fingerprint(state.user)) return;
    update({ user, project: "", notice: "", projectNames: new Map(user.memberships?.map(({ id, name }) => [id, name])) });
  } catch (error) {
    const { code, message } = asApiError(error);
    // A voter may not know a new session yet, but the console's server does.
    const hasEnded =
      code === "unauthenticated" && !(await fetchOrThrow("/session", { method: "GET" }).then(Boolean, () => false));
    if (hasEnded) forgetSession("Your session has ended. Log in again.");
    else update({ notice: message });
  }
}

/** @type {(method: string, request: object) => Promise<Values>} */
export const callLogins = async (method, request) =>
  (await fetchOrThrow(`/login/${method}`, { body: JSON.stringify(request) })).json();

/** @param {string | Promise<string>} newSession */
export async function adoptSession(newSession) {
  try {
    localStorage.setItem("session", await newSession);
    await loadSession();
  } catch (error) {
    update({ notice: asApiError(error).message });
  }
}

/** @param {{token: string} | {code: string}} credential */
export const logIn = (credential) =>
  adoptSession(
    fetchOrThrow("/session", { body: JSON.stringify(credential) }).then(async (response) => (await response.json()).id),
  );

/** @type {(method: "LogIn" | "LogInWithOidc", request: object) => Promise<Values>} */
export const createSession = (method, request) => callLogins(method, { ...request, client: navigator.userAgent });

export async function logOut() {
  // The next user may belong to another project.
  history.replaceState(null, "", "#/");
  const warning = await fetchOrThrow("/session", { method: "DELETE" }).then(
    () => "",
    ({ code, message }) =>
      code === "unauthenticated" ? "" : `This browser is logged out, but the session may remain: ${message}`,
  );
  forgetSession(warning);
}

/** @param {string} notice */
function forgetSession(notice) {
  localStorage.removeItem("session");
  update({ user: undefined, action: undefined, tasks: [], notice });
}
