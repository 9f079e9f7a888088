// Reading PrismNET's resources.

import { net } from "../../lib/api.js";

/** @type {Record<string, number>} */
export const PROTOCOLS = { tcp: 6, udp: 17, icmp: 1, icmpv6: 58 };

/**
 * @typedef {{Networks: Net.Network, Subnets: Net.Subnet, Ports: Net.Port, Routers: Net.Router, FloatingIps: Net.FloatingIp,
 *   SecurityGroups: Net.SecurityGroup, AddressGroups: Net.AddressGroup}} Rows
 */

/** @type {<Kinds extends (keyof Rows)[]>(...kinds: Kinds) => Promise<{[Index in keyof Kinds]: Rows[Kinds[Index]][]}>} */
export const listAll = (...kinds) =>
  /** @type {any} */ (Promise.all(kinds.map((kind) => net.list(/** @type {keyof Net.Calls} */ (`${kind}/List${kind}`)))));
/** @param {Net.Port} port */
export const isGuestPort = (port) => !port.device_owner.startsWith("network:");
/** @type {(port: Net.Port) => string} */
export const portName = (port) => port.name || port.dns_name || port.id;
/** @type {(entries: {address: string}[]) => string[]} */
export const addressesOf = (entries) => entries.map(({ address }) => address);
/** @type {(network: Net.Network, subnets: Net.Subnet[]) => string[]} */
export const cidrsOf = (network, subnets) => subnets.filter((subnet) => subnet.network_id === network.id).map(({ cidr }) => cidr);

export const externalNetworks = net.names("Networks/ListNetworks", (network) => network.external);
/** @type {Field} */
export const SUBNET = {
  name: "subnet",
  label: "Subnet",
  required: true,
  options: async () => (await net.list("Subnets/ListSubnets")).map(({ id, cidr }) => [id, cidr]),
};
