// Finds resources of all services by name, ID, address or tag.

import { dns, lb, nameOf, net, vm } from "../lib/api.js";
import { route } from "../lib/state.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { link, mono, warningBanners } from "../ui/widgets.js";
import { addressesOf, isGuestPort, portName } from "./networks/resources.js";
import { listBuckets } from "./storage.js";

/**
 * `path` is a page of its own, which takes the `id`. `list` is a list, which is searched for the `name`.
 * @typedef {{id: string, name?: string, project_id?: string, project_name?: string}} Named
 * @typedef {{path?: string, list?: string, details?: string[]}} Location
 * @typedef {Named & Location & {kind: string, name: string}} Hit
 */

/** @type {<Row extends Named>(kind: string, rows: Promise<Row[]>, locate: (row: Row) => Location & {name?: string}) => Promise<Hit[]>} */
const source = (kind, rows, locate) =>
  rows.then(
    (found) => found.map((row) => ({ ...row, kind, name: nameOf(row), ...locate(row) })),
    (error) => Promise.reject(new Error(`No ${kind} was searched: ${error.message}`)),
  );

/** @type {<Row extends {name: string}>(rows: Row[]) => (Row & {id: string})[]} */
const identifiedByName = (rows) => rows.map((row) => ({ ...row, id: row.name }));

const sources = () => [
  source("instance", vm.list("Instances/ListInstances"), ({ interfaces, tags }) => ({
    path: "instances/instance",
    details: [...interfaces.flatMap(({ addresses }) => addresses), ...Object.entries(tags).map((tag) => tag.join("="))],
  })),
  source("volume", vm.list("Volumes/ListVolumes"), () => ({ list: "instances/volumes" })),
  source("image", vm.list("Images/ListImages"), () => ({ list: "instances/images" })),
  source("network", net.list("Networks/ListNetworks"), () => ({ list: "networks/list" })),
  source("router", net.list("Routers/ListRouters"), (row) => ({ list: "networks/routers", details: [row.external_address] })),
  source("security group", net.list("SecurityGroups/ListSecurityGroups"), () => ({ path: "networks/group" })),
  source(
    "port",
    net.list("Ports/ListPorts").then((ports) => ports.filter(isGuestPort)),
    (port) => ({ name: portName(port), list: "networks/ports", details: [...addressesOf(port.fixed_ips), port.mac_address] }),
  ),
  source("floating IP", net.list("FloatingIps/ListFloatingIps"), ({ address }) => ({ name: address, list: "networks/floating" })),
  source("load balancer", lb.list("LoadBalancers/ListLoadBalancers"), (row) => ({
    path: "balancers/balancer",
    details: [row.vip_address, row.dns_name],
  })),
  source("certificate", lb.list("Certificates/ListCertificates"), (row) => ({
    list: "balancers/certificates",
    details: row.dns_names,
  })),
  source("bucket", listBuckets().then(identifiedByName), () => ({ path: "storage/bucket" })),
  source("zone", dns.list("Zones/ListZones", { page_size: 1000 }).then(identifiedByName), () => ({ path: "dns/zone" })),
];

/** @param {string} text */
async function find(text) {
  const needle = text.toLowerCase();
  /** @param {Hit} hit */
  const matches = ({ id, name, details = [] }) =>
    id === needle || [name, ...details].some((value) => value.toLowerCase().includes(needle));
  const results = await Promise.allSettled(sources());
  return {
    hits: results.flatMap((result) => (result.status === "fulfilled" ? result.value.filter(matches) : [])),
    warnings: results.flatMap((result) => (result.status === "rejected" ? result.reason.message : [])),
  };
}

function Results() {
  const text = route().parameters.for ?? "";
  return live(
    () => find(text),
    ({ hits, warnings }) => [
      warningBanners(warnings),
      table(hits, {
        noun: "results",
        heading: `Results for “${text}”`,
        key: ({ kind, id }) => `${kind} ${id}`,
        empty: "The search covers names, IDs, addresses and instances' tags.",
        columns: {
          Name: ({ name, id, path, list = "" }) => (path ? link(name, path, { id }) : link(name, list, { q: name })),
          Kind: ({ kind }) => kind,
          Details: ({ details }) => mono(details?.filter(Boolean)),
        },
      }),
    ],
    [text],
  );
}

/** @type {Section} */
export const search = { title: "Search", icon: "menu", isHidden: true, tabs: { results: ["Results", Results] } };
