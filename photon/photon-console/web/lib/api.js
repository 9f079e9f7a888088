// Clients of the services' JSON APIs.

import { ApiError, send } from "./http.js";
import { state } from "./state.js";

export const ROWS_MAX = 20_000;
/** For the few requests of a project-scoped service that have no `project` field. */
export const UNSCOPED = { project: undefined };

class Client {
  /**
   * @param {string} service
   * @param {boolean} isScoped Whether requests name the selected project.
   */
  constructor(service, isScoped) {
    this.service = service;
    this.isScoped = isScoped;
  }

  /** @type {(rpc: string, request: Resource, options?: RequestInit) => Promise<Response>} */
  #post(rpc, request, options) {
    const body = JSON.stringify(this.isScoped ? { project: state.project, ...request } : request);
    return send(`/api/photon.${this.service}.v1.${rpc}`, { body, ...options });
  }

  /** @type {(rpc: string, request?: Resource, options?: RequestInit) => Promise<Resource>} */
  async call(rpc, request = {}, options = {}) {
    return (await this.#post(rpc, request, options)).json();
  }

  /**
   * The rows of all pages, up to `ROWS_MAX`.
   * @type {(rpc: string, request?: Resource) => Promise<Resource[]>}
   */
  async list(rpc, request = {}) {
    const rows = [];
    let page_token;
    do {
      const page = await this.call(rpc, { ...request, page_token });
      rows.push(...(Object.values(page).find(Array.isArray) ?? []));
      page_token = page.next_page_token;
    } while (page_token && rows.length < ROWS_MAX);
    return rows;
  }

  /**
   * Loads the options of a field.
   * @type {(rpc: string, filter?: (row: Resource) => unknown, request?: Resource) => () => Promise<string[]>}
   */
  names(rpc, filter = () => true, request = {}) {
    return async () => (await this.list(rpc, request)).filter(filter).map(nameOf).sort();
  }

  /**
   * Passes each message of a stream to `receive`, and returns the last one.
   * @type {(rpc: string, request: Resource, receive: (message: Resource) => void, signal?: AbortSignal) => Promise<Resource>}
   */
  async stream(rpc, request, receive, signal) {
    const response = await this.#post(rpc, request, { signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let [pending, last] = ["", {}];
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

export const vm = new Client("plasmavmc", true);
export const net = new Client("prismnet", true);
export const lb = new Client("fiberlb", true);
export const storage = new Client("lightningstor", false);
export const dns = new Client("flashdns", false);
export const cloud = new Client("cloud", false);

/** @type {(row: Resource) => string} */
export const nameOf = (row) => row.name || row.id;

/** @type {(rows: Resource[]) => (id: string) => string} */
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
