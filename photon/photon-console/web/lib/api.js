// Clients of the services' JSON APIs.

import { ApiError, send } from "./http.js";
import { isAssessed, withConsent } from "./interruptions.js";
import { currentProject, requestProject, showsAllProjects } from "./state.js";

export const ROWS_MAX = 20_000;
/** For the few requests of a project-scoped service that have no `project` field. */
export const UNSCOPED = { project: undefined };

/** @typedef {import("./http.js").SendOptions & {node?: string}} CallOptions `node` sends the call to the process on that node. */

/** @template {Calls} C */
class Client {
  /**
   * @param {string} service
   * @param {boolean} isScoped Whether requests name the current project.
   */
  constructor(service, isScoped) {
    this.service = service;
    this.isScoped = isScoped;
  }

  /** @type {(rpc: string, request: object, options?: CallOptions) => Promise<Response>} */
  #post(rpc, request, { node, ...options } = {}) {
    // The service would apply the call to the default project.
    if (this.isScoped && showsAllProjects() && !("project" in request)) throw new ApiError({ message: "Select a project." });
    /** @type {{project?: string}} */
    const message = { ...this.#scope(), ...request };
    const query = node ? `?${new URLSearchParams({ node })}` : "";
    const path = `/photon.${this.service}.v1.${rpc}`;
    const body = JSON.stringify(message);
    if (!isAssessed(path)) return send(`/api${path}${query}`, { body, project: message.project, ...options });
    // The action's project is current only until its first await.
    const project = options.project || message.project || currentProject();
    return withConsent(project, [path, message], () => send(`/api${path}${query}`, { body, ...options, project }));
  }

  #scope() {
    return this.isScoped ? { project: requestProject() } : {};
  }

  /** @type {<Rpc extends keyof C & string>(rpc: Rpc, request: C[Rpc]["request"], options?: CallOptions) => Promise<C[Rpc]["response"]>} */
  async call(rpc, request, options) {
    return (await this.#post(rpc, request, options)).json();
  }

  /**
   * The rows of all pages, up to `ROWS_MAX`.
   * @type {<Rpc extends keyof C & string>(rpc: Rpc, request?: C[Rpc]["request"]) => Promise<C[Rpc]["row"][]>}
   */
  async list(rpc, request) {
    const scoped = { ...this.#scope(), ...request };
    const project = Reflect.get(scoped, "project") || currentProject();
    const rows = [];
    let page_token;
    do {
      /** @type {{next_page_token?: string}} */
      const page = await (await this.#post(rpc, { ...scoped, page_token }, { project })).json();
      rows.push(...(Object.values(page).find(Array.isArray) ?? []));
      page_token = page.next_page_token;
    } while (page_token && rows.length < ROWS_MAX);
    return rows;
  }

  /**
   * Loads the options of a field.
   * @type {<Rpc extends keyof C & string>(rpc: Rpc, filter?: (row: C[Rpc]["row"]) => unknown, request?: C[Rpc]["request"]) => () => Promise<string[]>}
   */
  names(rpc, filter = () => true, request) {
    return async () => /** @type {Named[]} */ ((await this.list(rpc, request)).filter(filter)).map(nameOf).sort();
  }

  /**
   * Passes each message of a stream to `receive`, and returns the last one.
   * @type {<Rpc extends keyof C & string>(rpc: Rpc, request: C[Rpc]["request"], receive: (message: C[Rpc]["response"]) => void, signal?: AbortSignal) => Promise<C[Rpc]["response"] | undefined>}
   */
  async stream(rpc, request, receive, signal) {
    const response = await this.#post(rpc, request, { signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let pending = "";
    let last;
    for (let chunk; (chunk = await reader?.read()) && !chunk.done;) {
      const lines = (pending + chunk.value).split("\n");
      pending = lines.pop() ?? "";
      for (const { result, error } of lines.map((line) => JSON.parse(line))) {
        if (error) throw new ApiError(error);
        last = result;
        receive(result);
      }
    }
    return last;
  }
}

export const vm = /** @type {Client<Vm.Calls>} */ (new Client("plasmavmc", true));
export const net = /** @type {Client<Net.Calls>} */ (new Client("prismnet", true));
export const lb = /** @type {Client<Lb.Calls>} */ (new Client("fiberlb", true));
export const db = /** @type {Client<Db.Calls>} */ (new Client("flaredb", true));
export const storage = /** @type {Client<Store.Calls>} */ (new Client("lightningstor", false));
export const dns = /** @type {Client<Dns.Calls>} */ (new Client("flashdns", false));
export const cloud = /** @type {Client<Cloud.Calls>} */ (new Client("cloud", false));

/** @typedef {{name?: string, id?: string}} Named */

/** @type {(row: Named) => string} */
export const nameOf = (row) => row.name || row.id || "";

/** @type {(rows: Named[]) => (id: string) => string} */
export function nameLookup(rows) {
  const names = new Map(rows.map((row) => [row.id, nameOf(row)]));
  return (id) => names.get(id) ?? id;
}

/**
 * Encodes a `bytes` field.
 * @type {(content: Blob | string | undefined) => Promise<string | undefined>}
 */
export async function base64(content) {
  if (!content) return undefined;
  const blob = new Blob([content]);
  if (blob.size > 16 * 2 ** 20) throw new ApiError({ message: "The file is larger than 16 MiB." });
  return btoa(Array.from(new Uint8Array(await blob.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(""));
}
