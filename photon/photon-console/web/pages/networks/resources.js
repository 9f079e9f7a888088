// Reading PrismNET's resources.

import { net } from "../../lib/api.js";

/** @type {Record<string, number>} */
export const PROTOCOLS = { tcp: 6, udp: 17, icmp: 1, icmpv6: 58 };

/** @param {string[]} kinds */
export const listAll = (...kinds) => Promise.all(kinds.map((kind) => net.list(`${kind}/List${kind}`)));
/** @param {Resource} port */
export const isGuestPort = (port) => !port.device_owner.startsWith("network:");
/** @type {(port: Resource) => string} */
export const portName = (port) => port.name || port.dns_name || port.id;
/** @type {(entries: Resource[]) => string[]} */
export const addressesOf = (entries) => entries.map(({ address }) => address);
/** @type {(network: Resource, subnets: Resource[]) => string[]} */
export const cidrsOf = (network, subnets) => subnets.filter((subnet) => subnet.network_id === network.id).map(({ cidr }) => cidr);
