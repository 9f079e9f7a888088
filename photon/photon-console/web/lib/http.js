// Requests to the console's server, and the session that they carry.

import { state, update } from "./state.js";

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
  /** @param {{code?: string, message: string, field?: string}} details */
  constructor({ code = "invalid_argument", message, field }) {
    super(message);
    this.code = code;
    this.field = field;
  }
}

/** @type {(error: unknown) => ApiError} */
export const asApiError = (error) =>
  error instanceof ApiError
    ? error
    : new ApiError({ code: "unknown", message: error instanceof Error ? error.message : String(error) });

export const sessionId = () => localStorage.getItem("session") ?? "";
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

/** @type {(url: string, options?: RequestInit) => Promise<Response>} */
export async function send(url, options = {}) {
  const headers = { authorization: `Bearer ${sessionId()}`, ...options.headers };
  const signal = scopeSignal ?? AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(url, { method: "POST", signal, ...options, headers }).catch(() => {
    throw unreachable();
  });
  if (response.ok) return response;
  // One service may not know a new token yet, so the console's server decides whether the session is over.
  if (response.status === 401 && url !== "/session") await loadSession();
  throw parseError(response.status, await response.text());
}

/**
 * Sends a file with progress, which `fetch` cannot report. Returns the ETag.
 * @type {(method: string, url: string, body: Blob, task: Task, progress: (bytes: number) => void) => Promise<string>}
 */
export function upload(method, url, body, task, progress) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    request.setRequestHeader("authorization", `Bearer ${sessionId()}`);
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

export async function loadSession() {
  try {
    const user = await (await send("/session", { method: "GET" })).json();
    const isSameUser = ["name", "role", "project"].every((key) => user[key] === Reflect.get(state.user ?? {}, key));
    if (!isSameUser) update({ user, project: "", projectNames: new Map() });
  } catch (error) {
    if (asApiError(error).code === "unauthenticated") forgetSession("Your session has ended. Log in again.");
    else update({ notice: asApiError(error).message });
  }
}

/** @param {{token: string} | {code: string}} credential */
export async function logIn(credential) {
  try {
    const { id } = await (await send("/session", { body: JSON.stringify(credential) })).json();
    localStorage.setItem("session", id);
    await loadSession();
  } catch (error) {
    update({ notice: asApiError(error).message });
  }
}

export async function logOut() {
  // The next user may belong to another project.
  history.replaceState(null, "", "#/");
  await send("/session", { method: "DELETE" }).finally(() => forgetSession(""));
}

/** @param {string} notice */
function forgetSession(notice) {
  localStorage.removeItem("session");
  update({ user: undefined, action: undefined, tasks: [], notice });
}
