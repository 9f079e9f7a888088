// The state of one project: what it has, what needs attention, and its latest changes.

import { cloud, dns, lb, nameOf, net, vm } from "../../lib/api.js";
import { bytes, count, sum } from "../../lib/format.js";
import { asApiError } from "../../lib/http.js";
import { currentProject, requestProject, showsAllProjects } from "../../lib/state.js";
import { live } from "../../ui/live.js";
import { liveTable, table } from "../../ui/table.js";
import { badge, buttons, card, link, mono, projectPrompt, toneOf, warningBanners } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { entriesTable } from "../audit.js";
import { validity } from "../balancers/certificates.js";
import { balancerHealth, health, loadStatus } from "../balancers/health.js";
import { instanceState } from "../instances.js";
import { launch } from "../instances/launch.js";
import { quotaUsage } from "../projects/quotas.js";
import { createBucket, listBuckets } from "../storage.js";
import { replicationState } from "../storage/settings.js";

const RECENT_CHANGES = 5;
const RECENT_ENTRIES = 50;
const CHECKED_BALANCERS_MAX = 25;
/** The resources that a problem explains, so that they need no second entry. */
const PROBLEM_KINDS = new Map([
  ["instance-failed", "instance"],
  ["site-down", "load balancer"],
]);
const DEFAULT_VOLUME_GIB = 2 ** 20;
const QUOTA_TILES = { cpus: "vCPUs", memory_mib: "Memory", volume_gib: "Volume space" };

/** @typedef {{id: string, name: string, kind: string, path: string, state: Content}} Resource */

/** @type {<Row>(title: string, path: string, load: () => Promise<Row[]>, detail?: (rows: Row[]) => string) => Content} */
const countTile = (title, path, load, detail) =>
  card(
    title,
    live(load, (rows) => link(html`<b>${count(rows.length)}</b> ${detail?.(rows)}`, path)),
  );

async function listZones() {
  const project = currentProject();
  const zones = await dns.list("Zones/ListZones", { page_size: 1000 });
  return zones.filter((zone) => [zone.project_name, zone.project_id].includes(project));
}

/** @param {Vm.Project} project */
const quotaTiles = ({ stocks }) =>
  Object.entries(QUOTA_TILES).map(([resource, title]) => {
    const quota = stocks.find((stock) => stock.resource === resource);
    // No cloud reaches the default quota of 1 PiB, so it would only distract.
    const isDistant = resource === "volume_gib" && Number(quota?.limit) >= DEFAULT_VOLUME_GIB;
    return quota && card(title, quotaUsage(isDistant ? { ...quota, limit: undefined } : quota));
  });

const tiles = () => [
  countTile(
    "Instances",
    "instances",
    () => vm.list("Instances/ListInstances"),
    (rows) => `(${count(rows.filter(({ state }) => state === "STATE_RUNNING").length)} running)`,
  ),
  live(() => vm.call("Projects/GetProject", {}), quotaTiles),
  countTile("Networks", "networks", () => net.list("Networks/ListNetworks")),
  countTile("Load balancers", "balancers", () => lb.list("LoadBalancers/ListLoadBalancers")),
  countTile("Buckets", "storage", listBuckets, (rows) => `(${bytes(sum(rows, (row) => row.bytes))})`),
  countTile("DNS zones", "dns", listZones),
];

/**
 * Shows the first failure of a load balancer that is down, because that has the cause and the fix.
 * @type {(balancer: Lb.LoadBalancer, index: number) => Promise<Content>}
 */
async function balancerState(balancer, index) {
  if (index >= CHECKED_BALANCERS_MAX) return badge("unknown", "warn", "The list of load balancers shows its health.");
  const status = await loadStatus(balancer);
  const [text, tone] = balancerHealth(status);
  const parts = [...status.listeners, ...status.pools.flatMap(({ members }) => members)];
  const failure = parts.map(({ findings }) => health(findings)).find((state) => toneOf(state) === "bad");
  return (tone === "bad" && failure) || badge(text, tone, status.problems.join("; "));
}

/** @type {<Row extends {id?: string, name: string}>(kind: string, path: string, rows: Promise<Row[]>, stateOf: (row: Row, index: number) => Content | Promise<Content>) => Promise<Resource[]>} */
async function check(kind, path, rows, stateOf) {
  try {
    const found = await rows;
    const states = await Promise.all(found.map(stateOf));
    return found.map((row, index) => ({ id: row.id ?? row.name, name: nameOf(row), kind, path, state: states[index] }));
  } catch (error) {
    throw new Error(`No ${kind} was checked: ${asApiError(error).message}`, { cause: error });
  }
}

const loadProblems = async () =>
  (await cloud.call("ProjectProblems/ListProjectProblems", { project: requestProject() })).problems;

async function loadUnhealthy() {
  const problems = loadProblems().catch(() => []);
  const results = await Promise.allSettled([
    check("instance", "instances/instance", vm.list("Instances/ListInstances"), instanceState),
    check("load balancer", "balancers/balancer", lb.list("LoadBalancers/ListLoadBalancers"), balancerState),
    check("certificate", "balancers/certificates", lb.list("Certificates/ListCertificates"), validity),
    check("bucket", "storage/bucket", listBuckets(), replicationState),
  ]);
  const resources = results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
  const reported = new Set(
    (await problems).map(({ kind, subject }) => `${PROBLEM_KINDS.get(kind)} ${subject.split("/").at(-1)}`),
  );
  const unreported = resources.filter(({ kind, name }) => !reported.has(`${kind} ${name}`));
  return {
    rows: unreported.filter(({ state }) => toneOf(state) === "bad" || toneOf(state) === "warn"),
    warnings: results.flatMap((result) => (result.status === "rejected" ? result.reason.message : [])),
  };
}

const attentionTable = () =>
  live(loadUnhealthy, ({ rows, warnings }) => [
    warningBanners(warnings),
    table(rows, {
      noun: "problems",
      heading: "Needs attention",
      empty: "Unhealthy instances, load balancers, certificates and bucket replications appear here.",
      columns: { Name: ({ name, path, id }) => link(name, path, { id }), Kind: ({ kind }) => kind, State: ({ state }) => state },
    }),
  ]);

const problemTable = () =>
  live(
    loadProblems,
    (problems) =>
      problems.length > 0 &&
      table(problems, {
        noun: "findings",
        heading: "Problems",
        columns: {
          Kind: ({ kind }) => badge(kind, kind === "skipped" ? "warn" : "bad"),
          Where: ({ subject }) => subject,
          Problem: ({ message }) => message,
          Fix: ({ fix }) => mono(fix),
        },
      }),
  );

async function loadChanges() {
  const { entries } = await cloud.call("Audit/ListAuditEntries", {
    project: requestProject(),
    outcome: "ok",
    page_size: RECENT_ENTRIES,
  });
  const changes = entries.filter(({ action }) => !/^Log(In|Out)|^CreateSession$/.test(action));
  return changes.slice(0, RECENT_CHANGES).map((entry) => ({ id: entry.id, entry }));
}

/** @type {Page} */
export function ProjectOverview() {
  if (showsAllProjects()) return projectPrompt();
  const actions = [launch, createBucket].map((action) => ({ ...action, isGlobal: false }));
  return html`<div class="heading"><h2>Project ${currentProject()}</h2>${buttons(actions, true)}</div>
    <div class="columns tiles">${tiles()}</div>
    ${problemTable()}
    ${attentionTable()}
    ${liveTable(loadChanges, { ...entriesTable(), heading: "Latest changes", empty: "Nothing was changed recently." })}`;
}
