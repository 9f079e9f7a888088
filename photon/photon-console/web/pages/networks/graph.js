// The topology as a graph: its layout, and the path between two ends.

import { nameOf } from "../../lib/api.js";
import { addressesOf, cidrsOf, isGuestPort, portName } from "./resources.js";

export const BOX = { width: 176, height: 46 };
const PITCH = { x: 230, y: 62 };
const PORTS_PER_NETWORK_MAX = 12;
/** Stands for any outside address (RFC 5737). */
const OUTSIDE_ADDRESS = "198.51.100.7";

/**
 * `ends` are the names by which `why` knows a vertex; the first is the preferred one.
 * @typedef {{id: string, icon: string, title: string, detail: string, ends?: string[], x: number, y: number}} Vertex
 * @typedef {[Net.Network[], Net.Subnet[], Net.Port[], Net.Router[], Net.FloatingIp[]]} Resources
 * @typedef {{vertices: Vertex[], edges: Vertex[][]}} Graph
 */

/**
 * Columns from the left: outside and nodes, external networks, routers, networks, ports.
 * @type {(resources: Resources, selected: string[]) => Graph}
 */
export function buildGraph([networks, subnets, ports, routers, floatingIps], selected) {
  /** @type {Vertex[]} */
  const vertices = [
    { id: "outside", icon: "cloud", title: "Outside", detail: "LAN and internet", ends: [OUTSIDE_ADDRESS], x: 0, y: 0 },
    { id: "host", icon: "server", title: "Nodes", detail: "and load balancers", ends: ["host"], x: 0, y: 1 },
  ];
  const links = [];
  let row = 0;
  for (const network of networks) {
    const leaves = portVertices(
      ports.filter((port) => port.network_id === network.id && isGuestPort(port)),
      floatingIps,
      selected,
    );
    const rows = Math.max(1, leaves.length);
    vertices.push({
      id: network.id,
      icon: "network",
      title: nameOf(network),
      detail: cidrsOf(network, subnets).join(" "),
      x: network.external ? 1 : 3,
      y: row + (rows - 1) / 2,
    });
    vertices.push(...leaves.map((leaf, index) => ({ ...leaf, x: 4, y: row + index })));
    links.push(...leaves.map((leaf) => [network.id, leaf.id]));
    if (network.nat || network.external || network.physical_network) links.push(["outside", network.id]);
    if (network.nat || (selected.includes("host") && !network.external)) links.push(["host", network.id]);
    row += rows;
  }
  let routerRow = -1;
  for (const router of routers) {
    const attached = router.interfaces.map(({ subnet_id }) => subnets.find(({ id }) => id === subnet_id)?.network_id ?? "");
    routerRow = Math.max(routerRow + 1, vertices.find(({ id }) => id === attached[0])?.y ?? 0);
    vertices.push({
      id: router.id,
      icon: "router",
      title: nameOf(router),
      detail: router.external_address || "router",
      x: 2,
      y: routerRow,
    });
    links.push(...[router.external_network_id, ...attached].map((id) => [router.id, id]));
  }
  const columns = [...new Set(vertices.map(({ x }) => x))].sort();
  const placed = new Map(
    vertices.map((vertex) => [vertex.id, { ...vertex, x: columns.indexOf(vertex.x) * PITCH.x, y: vertex.y * PITCH.y }]),
  );
  const edges = links.map((ids) => ids.flatMap((id) => placed.get(id) ?? [])).filter((edge) => edge.length === 2);
  return { vertices: [...placed.values()], edges };
}

/** @type {(ports: Net.Port[], floatingIps: Net.FloatingIp[], selected: string[]) => Omit<Vertex, "x" | "y">[]} */
function portVertices(ports, floatingIps, selected) {
  const all = ports.map((port) => {
    const addresses = addressesOf([...port.fixed_ips, ...floatingIps.filter(({ port_id }) => port_id === port.id)]);
    return {
      id: port.id,
      icon: "monitor",
      title: portName(port),
      detail: addresses.join(" "),
      ends: [nameOf(port), port.id, ...addresses],
    };
  });
  const shown = all.filter(({ ends }, index) => index < PORTS_PER_NETWORK_MAX || ends.some((end) => selected.includes(end)));
  const hidden = all.length - shown.length;
  return hidden
    ? [...shown, { id: `more-${all[0].id}`, icon: "menu", title: `${hidden} more`, detail: "see the Ports tab" }]
    : shown;
}

/**
 * The shortest path, or just the two ends if nothing connects them. An unknown address is outside.
 * @type {(graph: Graph, ends: string[]) => Vertex[]}
 */
export function findPath({ vertices, edges }, ends) {
  const [from, to] = ends.map((end) => vertices.find((vertex) => vertex.ends?.includes(end)) ?? vertices[0]);
  const paths = new Map([[from, [from]]]);
  for (const [vertex, path] of paths) {
    if (vertex.ends && vertex !== from) continue;
    for (const next of edges.filter((edge) => edge.includes(vertex)).flat()) {
      if (!paths.has(next)) paths.set(next, [...path, next]);
    }
  }
  return paths.get(to) ?? [from, to];
}
