// The S3 operations of the object browser. The console's server signs them.

import { bytes, MIB } from "./format.js";
import { asApiError, parseError, parseXml, send, upload, xmlText } from "./http.js";
import { requestProject } from "./state.js";

const PART_BYTES = 32 * MIB;
const PARTS_MAX = 10_000;
const PAGE_SIZE = "50";
const DELETE_BATCH_SIZE = "1000";
const NOT_XML_SAFE = /[\p{Cc}\uFFFE\uFFFF]/u;

/**
 * @typedef {Record<string, string>} Query
 * @typedef {{key: string, isFolder?: boolean, size?: string, modified?: number, versionId?: string, isLatest?: boolean, isDeleteMarker?: boolean}} Entry
 */

export class Bucket {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    // A running upload stays in its project when the user switches to another.
    this.project = requestProject();
  }

  /** @type {(key: string, query?: Query) => URLSearchParams} */
  #target(key, query) {
    const path = key ? `${this.name}/${key}` : this.name;
    return new URLSearchParams({ project: this.project, path, query: `${new URLSearchParams(query)}`.replaceAll("+", "%20") });
  }

  /** @type {(method: string, key?: string, query?: Query, options?: RequestInit) => Promise<Element>} */
  async request(method, key = "", query = {}, options = {}) {
    const text = await (await send(`/s3?${this.#target(key, query)}`, { method, ...options })).text();
    const xml = parseXml(text.trim() || "<Empty/>");
    // CompleteMultipartUpload can fail after its status was sent.
    if (xml.tagName === "Error") throw parseError(500, text.trim());
    return xml;
  }

  /**
   * Returns the text of a subresource such as `policy`, or undefined if it is not set.
   * @type {(name: string) => Promise<string | undefined>}
   */
  async setting(name) {
    try {
      return await (await send(`/s3?${this.#target("", { [name]: "" })}`, { method: "GET" })).text();
    } catch (error) {
      const { code } = asApiError(error);
      if (code.startsWith("NoSuch") && code !== "NoSuchBucket") return undefined;
      throw error;
    }
  }

  /**
   * Sets a subresource. Without a body, deletes it.
   * @type {(name: string, body?: string) => Promise<unknown>}
   */
  set(name, body) {
    return this.request(body === undefined ? "DELETE" : "PUT", "", { [name]: "" }, { body });
  }

  /**
   * One page of folders and objects, and the query that continues after it.
   * @type {(query: Query, withVersions: boolean) => Promise<{rows: Entry[], next?: Query}>}
   */
  async list(query, withVersions) {
    const kind = Object.fromEntries([withVersions ? ["versions", ""] : ["list-type", "2"]]);
    const page = await this.request("GET", "", { ...kind, "encoding-type": "url", "max-keys": PAGE_SIZE, ...query });
    const folders = [...page.querySelectorAll("CommonPrefixes")].map((entry) => ({
      key: decoded(entry, "Prefix"),
      isFolder: true,
    }));
    const objects = [...page.querySelectorAll("Contents, Version, DeleteMarker")].map((entry) => ({
      key: decoded(entry, "Key"),
      size: xmlText(entry, "Size"),
      modified: Date.parse(xmlText(entry, "LastModified")),
      versionId: xmlText(entry, "VersionId"),
      isLatest: xmlText(entry, "IsLatest") === "true",
      isDeleteMarker: entry.tagName === "DeleteMarker",
    }));
    const markers = [
      ["continuation-token", xmlText(page, "NextContinuationToken")],
      ["key-marker", decoded(page, "NextKeyMarker")],
      ["version-id-marker", xmlText(page, "NextVersionIdMarker")],
    ].filter(([, value]) => value);
    return {
      rows: [...folders, ...objects],
      next: xmlText(page, "IsTruncated") === "true" ? Object.fromEntries(markers) : undefined,
    };
  }

  /** @type {(key: string, file: File, task: Task) => Promise<unknown>} */
  async put(key, file, task) {
    /** @type {(body: Blob, offset: number, query?: Query) => Promise<string>} */
    const put = (body, offset, query) =>
      upload("PUT", `/s3?${this.#target(key, query)}`, body, task, (sent) =>
        task.report(`${file.name}: ${bytes(offset + sent)} of ${bytes(file.size)}`, (offset + sent) / file.size),
      );
    if (file.size <= PART_BYTES) return put(file, 0);

    const headers = { "content-type": file.type || "application/octet-stream" };
    const uploadId = xmlText(await this.request("POST", key, { uploads: "" }, { headers }), "UploadId");
    const partBytes = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
    try {
      let parts = "";
      for (let offset = 0; offset < file.size; offset += partBytes) {
        const partNumber = `${offset / partBytes + 1}`;
        const etag = await put(file.slice(offset, offset + partBytes), offset, { uploadId, partNumber });
        parts += `<Part><PartNumber>${partNumber}</PartNumber><ETag>${etag}</ETag></Part>`;
      }
      return await this.request(
        "POST",
        key,
        { uploadId },
        { body: `<CompleteMultipartUpload>${parts}</CompleteMultipartUpload>` },
      );
    } catch (error) {
      await Promise.allSettled([this.request("DELETE", key, { uploadId })]);
      throw error;
    }
  }

  /** @type {(object: Entry) => Promise<string>} */
  async downloadUrl({ key, versionId }) {
    return (await (await send(`/downloads?${this.#target(key, versionId ? { versionId } : {})}`)).json()).url;
  }

  /** @param {Entry} object */
  delete({ key, versionId }) {
    return this.request("DELETE", key, versionId ? { versionId } : {});
  }

  /** @param {Entry[]} objects */
  async #deleteBatch(objects) {
    let entries = "";
    for (const { key, versionId } of objects) {
      const version = versionId ? `<VersionId>${escapeXml(versionId)}</VersionId>` : "";
      if (NOT_XML_SAFE.test(key)) await this.delete({ key, versionId });
      else entries += `<Object><Key>${escapeXml(key)}</Key>${version}</Object>`;
    }
    if (!entries) return;
    const body = `<Delete><Quiet>true</Quiet>${entries}</Delete>`;
    // DeleteObjects reports failures in a successful response.
    const failure = (await this.request("POST", "", { delete: "" }, { body })).querySelector("Error");
    if (failure) throw new Error(`${xmlText(failure, "Key")}: ${xmlText(failure, "Message")}`);
  }

  /** @type {(prefix: string, withVersions: boolean, task: Task) => Promise<void>} */
  async deleteAll(prefix, withVersions, task) {
    const cancellation = new AbortController();
    task.cancel = () => cancellation.abort(new Error("The deletion was cancelled."));
    let deleted = 0;
    for (let page; (page = await this.list({ prefix, "max-keys": DELETE_BATCH_SIZE }, withVersions)).rows.length;) {
      cancellation.signal.throwIfAborted();
      await this.#deleteBatch(page.rows);
      deleted += page.rows.length;
      task.report(`${deleted} objects deleted`);
    }
  }
}

/** @type {(parent: Element, name: string) => string} */
const decoded = (parent, name) => decodeURIComponent(xmlText(parent, name).replaceAll("+", " "));

/** @param {string} text */
const escapeXml = (text) => text.replace(/[<>&]/g, (character) => `&#${character.charCodeAt(0)};`);
