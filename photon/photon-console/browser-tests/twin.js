// Compares two clouds: one that the console's forms change, and a twin on which their commands are run.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";

import { eventually, origin } from "./driver.js";

const CLOUDS = { n1: origin, twin: "https://192.168.1.30:7280" };

/** Fields that tell when, by whom or how far something was done, or that hold a random value. */
const INCIDENTAL =
  /^(.*_unix_ms|.*version|.*revision|.*generation|updated_by|serial|vni|tap|secret|arn|account|reason|due_in_s|last_result|repository_id|used|(transferred|read|used|free)_bytes|lag_ms|pending_objects|is_scanning|access_key|conditions)$/;

/** An ID, a MAC address or an IP address, among other words. */
const WORD = /[\w:.-]{8,}/g;
/** The values that were typed into forms. Other addresses of ports are random. */
const chosen = new Set();

/**
 * The lists that make up a cloud's state. A row may refer to those of earlier lists.
 * @type {Record<string, string[]>}
 */
const LISTS = {
  cloud: ["Projects", "Tokens", "Users"],
  prismnet: ["Networks", "Subnets", "Routers", "SecurityGroups", "SecurityGroups/ListRules", "Ports", "FloatingIps"],
  plasmavmc: ["Images", "KeyPairs", "Groups", "Instances", "Volumes", "Snapshots", "Backups", "Backups/ListBackupTargets"],
  fiberlb: ["Certificates", "LoadBalancers", "Pools", "Listeners"],
  lightningstor: ["Buckets", "AccessKeys", "Webhooks"],
  flashdns: ["Zones"],
  flaredb: ["ProjectNamespaces"],
};

/** A cloud's rows by label. A label names a row by its contents, so that it is the same in both clouds. */
class Snapshot {
  /** @type {Record<string, unknown>} */
  rows = {};
  /** Labels by random ID. */
  labels = /** @type {Map<string, string>} */ (new Map());

  /** @param {unknown} value */
  #text(value) {
    const json = JSON.stringify(value, (key, field) => (INCIDENTAL.test(key) ? undefined : field));
    // As one word, a range keeps a bound that happens to be a port's address.
    const labelled = json.replaceAll('","last":"', "-").replace(WORD, (word) => this.labels.get(word) ?? word);
    return labelled.replace(/192\.168\.1\.3(\d)/g, "192.168.1.1$1");
  }

  /** @type {(kind: string, row: Values) => void} */
  add(kind, row) {
    const contents = () =>
      this.#text({ ...row, id: undefined, mac_address: undefined }).replace(
        /[\da-f-]{36}|"fixed_ips":.*?"address":"[\d.]+"|\W/g,
        "",
      );
    const label = `${kind} ${row.name || row.comment || contents()}`.replace(/["\\]/g, "");
    if (row.id) this.labels.set(row.id, label);
    if (row.mac_address) this.labels.set(row.mac_address, `MAC of ${label}`);
    for (const part of [row.health_monitor ?? [], row.rules ?? []].flat()) this.labels.set(part.id, `part of ${kind}`);
    for (const [index, { address }] of (row.fixed_ips ?? []).entries()) {
      if (!chosen.has(address)) this.labels.set(address, `address ${index} of ${label}`);
    }
    assert.ok(!(label in this.rows), `two rows are ${label}`);
    this.rows[label] = row;
  }

  /** Lists of references are sorted, because their order follows the IDs. */
  normalized() {
    return JSON.parse(this.#text(this.rows), (key, value) => (key.endsWith("_ids") ? value.toSorted() : value));
  }
}

class Cloud {
  /** @type {(name: keyof typeof CLOUDS, client: import("playwright-core").APIRequestContext) => Promise<Cloud>} */
  static async open(name, client) {
    const token = readFileSync(`${name}/pki/admin.token`, "utf8");
    const { id } = await (await client.post(`${CLOUDS[name]}/session`, { data: { token } })).json();
    return new Cloud(name, client, id);
  }

  /**
   * @param {keyof typeof CLOUDS} name
   * @param {import("playwright-core").APIRequestContext} client
   * @param {string} session
   */
  constructor(name, client, session) {
    this.name = name;
    this.client = client;
    this.headers = { authorization: `Bearer ${session}` };
  }

  /** @type {(service: string, rpc: string, data?: Values) => Promise<Values>} */
  async call(service, rpc, data = {}) {
    const response = await this.client.post(`${CLOUDS[this.name]}/api/photon.${service}.v1.${rpc}`, {
      data,
      headers: this.headers,
    });
    assert.ok(response.ok(), `${rpc}: ${await response.text()}`);
    return response.json();
  }

  /** @type {(service: string, rpc: string, data?: Values) => Promise<Values[]>} */
  async list(service, rpc, data) {
    const response = await this.call(service, rpc.includes("/") ? rpc : `${rpc}/List${rpc}`, data);
    return Object.values(response).find(Array.isArray) ?? [];
  }

  /** @type {(bucket: Values, query: string) => Promise<string>} */
  async subresource({ name, project }, query) {
    const target = new URLSearchParams({ project, path: name, query });
    const response = await this.client.get(`${CLOUDS[this.name]}/s3?${target}`, { headers: this.headers });
    return response.ok() ? response.text() : "null";
  }

  /**
   * The parts of a resource that have calls of their own.
   * @type {(kind: string, row: Values) => Promise<Record<string, Values[]>>}
   */
  async partsOf(kind, row) {
    const project = row.project_id;
    if (kind === "Pools") return { Members: await this.list("fiberlb", "Members", { project, pool: row.id }) };
    if (kind === "Listeners") {
      const listener = { project, listener: row.id };
      return {
        Policies: await this.list("fiberlb", "Policies", listener),
        AccessRules: await this.list("fiberlb", "AccessRules", listener),
      };
    }
    if (kind === "Zones") {
      const zone = { zone: row.name };
      const records = await this.list("flashdns", "RecordSets", zone);
      const { state, keys } = await this.call("flashdns", "ZoneSettings/GetDnssec", zone);
      const secondaries = await this.list("flashdns", "ZoneSettings/ListSecondaries", zone);
      return {
        RecordSets: records.filter(({ type }) => type !== "SOA").map((set) => ({ ...set, name: `${set.name} ${set.type}` })),
        Dnssec: [{ name: row.name, state, keys: keys.map((/** @type {Values} */ key) => `${key.role} ${key.state}`).sort() }],
        TsigKeys: await this.list("flashdns", "ZoneSettings/ListTsigKeys", zone),
        Secondaries: secondaries.map(({ address, key }) => ({ address, key })),
      };
    }
    if (kind === "ProjectNamespaces") {
      const records = await this.list("flaredb", "KvCas/ScanWithTtl", { namespace: row.full_name });
      return { Records: records.map(({ key, value, ttl_ms }) => ({ name: key, value, hours: Math.round(ttl_ms / 3_600_000) })) };
    }
    if (kind !== "Buckets") return {};
    const queries = ["policy=", "publicAccessBlock=", "versioning=", "versions="];
    const [policy, block, versioning, versions] = await Promise.all(queries.map((query) => this.subresource(row, query)));
    const objects = versions.match(/<(Key|Size|IsLatest|ETag)>[^<]*|<DeleteMarker>/g);
    return { Settings: [{ name: row.name, policy: JSON.parse(policy), block, versioning, objects }] };
  }

  async snapshot() {
    const snapshot = new Snapshot();
    for (const [service, kinds] of Object.entries(LISTS)) {
      const lists = await Promise.all(kinds.map((kind) => this.list(service, kind)));
      for (const [index, kind] of kinds.entries()) {
        for (const row of lists[index]) {
          snapshot.add(kind, row);
          for (const [partKind, parts] of Object.entries(await this.partsOf(kind, row))) {
            for (const part of parts) snapshot.add(`${partKind} of ${row.name}`, part);
          }
        }
      }
    }
    for (const service of ["plasmavmc", "prismnet", "fiberlb", "lightningstor"]) {
      snapshot.add("Limits", { ...(await this.call(service, "Projects/GetProject")), id: undefined, name: service });
    }
    snapshot.add("Limits", { ...(await this.call("flaredb", "ProjectBudgets/GetProjectBudget")), name: "flaredb" });
    for (const { id, address, state } of await this.list("lightningstor", "Disks")) {
      snapshot.add("Disks", { id, state, name: address.replace(/.*(\d):\d+$/, "$1") });
    }
    for (const role of (await this.call("cloud", "SingleSignOn/GetProvider")).group_roles) snapshot.add("Group roles", role);
    const { targets, schedules } = await this.call("cloud", "Backups/GetBackupStatus");
    for (const { name } of targets) snapshot.add("Targets", { name });
    for (const schedule of schedules) snapshot.add("Schedules", schedule);
    for (const { name, is_cordoned } of await this.list("plasmavmc", "Machines")) snapshot.add("Nodes", { name, is_cordoned });
    return snapshot;
  }

  /**
   * Runs a command line on the cloud's first node. Confirmations are not asked for without a terminal.
   * @param {string} command
   */
  type(command) {
    const script = `photon() { "$PHOTON" --timeout-s 60 "$@"; }; ${command.replace(/^photon backup/, `$& --data ${this.name}`)}`;
    const env = { ...process.env, PHOTON_CONFIG: `${process.cwd()}/${this.name}.toml`, CLOUD: this.name };
    const { status, stdout, stderr } = spawnSync("nsenter", [`--net=/run/netns/${this.name}`, "bash", "-ec", script], {
      env,
      encoding: "utf8",
    });
    assert.equal(status, 0, `${this.name}: ${command}\n${stderr}`);
    return stdout;
  }
}

/** The commands that forms have shown. */
export const shownCommands = /** @type {string[]} */ ([]);

/** Labels of rows that differ. Each is reported once, so that one run finds all faulty forms. */
const diverged = new Set();

/** @type {(clicked: Values, typed: Values) => string[]} */
const differences = (clicked, typed) =>
  Object.keys({ ...clicked, ...typed }).filter(
    (label) => !diverged.has(label) && !isDeepStrictEqual(clicked[label], typed[label]),
  );

export class Twins {
  /** @param {import("./driver.js").User} user */
  static async open(user) {
    const client = user.page.request;
    return new Twins(user, await Cloud.open("n1", client), await Cloud.open("twin", client));
  }

  /**
   * @param {import("./driver.js").User} user
   * @param {Cloud} clicked
   * @param {Cloud} typed
   */
  constructor(user, clicked, typed) {
    this.user = user;
    this.clouds = [clicked, typed];
    this.faults = /** @type {string[]} */ ([]);
    /** The last snapshots in which the clouds were equal. */
    this.agreed = /** @type {Snapshot[] | undefined} */ (undefined);
  }

  /** @param {string} command */
  setUp(command) {
    this.agreed = undefined;
    return this.clouds.map((cloud) => cloud.type(command));
  }

  /** @type {(context: string, before?: Snapshot) => Promise<Snapshot[]>} */
  async #converge(context, before) {
    let snapshots = /** @type {Snapshot[]} */ ([]);
    await eventually(async () => {
      snapshots = await Promise.all(this.clouds.map((cloud) => cloud.snapshot()));
      const [clicked, typed] = snapshots.map((snapshot) => snapshot.normalized());
      assert.deepEqual(differences(clicked, typed), []);
      if (before) assert.notDeepEqual(clicked, before.normalized(), "the snapshot does not show the change");
    }).catch((error) => {
      if (!(error instanceof assert.AssertionError) || !snapshots.length) throw error;
      const [clicked, typed] = snapshots.map((snapshot) => snapshot.normalized());
      const labels = differences(clicked, typed);
      const rows = labels.map(
        (label) => `${label}\n form: ${JSON.stringify(clicked[label])}\n command: ${JSON.stringify(typed[label])}`,
      );
      this.faults.push(`${context}\n${rows.join("\n") || error.message}`);
      labels.forEach((label) => diverged.add(label));
    });
    this.agreed = snapshots;
    return this.agreed;
  }

  /**
   * Submits a form in one cloud, runs its command in the other, and expects the same change in both.
   * @type {(label: string, input?: Values, row?: string | RegExp, options?: {leavesNoTrace?: boolean}) => Promise<string[]>}
   */
  async act(label, input, row, { leavesNoTrace = false } = {}) {
    for (const value of Object.values(input ?? {})) chosen.add(value);
    const [clicked, typed] = this.agreed ?? (await this.#converge("after the setup"));
    const results = await this.user.act(label, input, row);
    const twinIds = new Map([...typed.labels].map(([id, name]) => [name, id]));
    /** @param {string} word */
    const translate = (word) => (chosen.has(word) ? undefined : twinIds.get(clicked.labels.get(word) ?? ""));
    const command = this.user.lastCommand.replace(WORD, (word) => translate(word) ?? word);
    shownCommands.push(command);
    this.clouds[1].type(command);
    await this.#converge(command, leavesNoTrace ? undefined : clicked);
    // The next form starts from the values on the page.
    await this.user.settle();
    return results;
  }
}
