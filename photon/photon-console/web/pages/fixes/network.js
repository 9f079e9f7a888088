// The fixes for blocked traffic. All of them stay within the current project.

import { net } from "../../lib/api.js";
import { photon, quote } from "../../lib/command.js";
import { NAME } from "../../ui/fields.js";
import { fixActions, fixButtons } from "../../ui/fixes.js";
import { copyable } from "../../ui/widgets.js";
import { subnetName } from "../networks/networks.js";
import { externalNetworks, isGuestPort, SUBNET } from "../networks/resources.js";

const ENABLED = { admin_state_up: true };
const ICMP_PROTOCOLS = [1, 58];

/** @type {Field} */
const EXTERNAL_NETWORK = { name: "network", label: "External network", required: true, options: externalNetworks };

/** @type {(direction: "DIRECTION_INGRESS" | "DIRECTION_EGRESS") => Pick<Fix, "text" | "run">} */
const allowing = (direction) => ({
  text: ({ group }) => `The rule applies to every port in security group ${group}.`,
  run({ group, protocol, port, prefix }) {
    /** @type {Net.Input.RuleSpec} */
    const rule = {
      direction,
      ethertype: prefix.includes(":") ? "ETHER_TYPE_IPV6" : "ETHER_TYPE_IPV4",
      protocol: Number(protocol),
      port_range_min: Number(port),
      // For ICMP, the two fields are the type and the code.
      port_range_max: ICMP_PROTOCOLS.includes(Number(protocol)) ? undefined : Number(port),
      remote_ip_prefix: prefix,
    };
    // NaN would be sent as null, which allows all traffic.
    if ([rule.protocol, rule.port_range_min].some(Number.isNaN)) throw new Error("The fix names no protocol and port.");
    return net.call("SecurityGroups/AddRules", { security_group: group, rules: [rule] });
  },
});

/** @type {(pair: string) => Net.Input.AllowedAddress} */
function allowedAddress(pair) {
  const [address, mac_address] = pair.split("=");
  return { address, mac_address };
}

/** @type {Fix[]} */
export const NETWORK_FIXES = [
  {
    kind: "allow_ingress",
    command: "net group allow GROUP TRAFFIC --from PEER",
    label: ({ traffic, peer }) => `Allow ${traffic} from ${peer}`,
    ...allowing("DIRECTION_INGRESS"),
  },
  {
    kind: "allow_egress",
    command: "net group allow GROUP TRAFFIC --to PEER",
    label: ({ traffic, peer }) => `Allow ${traffic} to ${peer}`,
    ...allowing("DIRECTION_EGRESS"),
  },
  {
    kind: "enable_network",
    command: "net update NETWORK --state on",
    label: ({ network }) => `Enable network ${network}`,
    run: ({ network }) => net.call("Networks/UpdateNetwork", { network, spec: ENABLED }),
  },
  {
    kind: "enable_port",
    command: "net port update PORT --state on",
    label: ({ port }) => `Enable port ${port}`,
    run: ({ port }) => net.call("Ports/UpdatePort", { port, spec: ENABLED }),
  },
  {
    kind: "enable_router",
    command: "net router update ROUTER --state on",
    label: ({ router }) => `Enable router ${router}`,
    run: ({ router }) => net.call("Routers/UpdateRouter", { router, spec: ENABLED }),
  },
  {
    kind: "set_security_group",
    command: "net port update PORT --group GROUP",
    label: ({ port }) => `Add ${port} to a security group`,
    fields: [{ name: "group", label: "Security group", required: true, options: net.names("SecurityGroups/ListSecurityGroups") }],
    run: ({ port, group }) => net.call("Ports/UpdatePort", { port, spec: { security_groups: { texts: [group] } } }),
  },
  {
    kind: "allow_addresses",
    command: "net port update PORT --allow-address PAIRS",
    label: ({ port }) => `Allow the address on ${port}`,
    text: ({ pairs }) => `The port may then send from ${pairs}.`,
    run({ port, pairs }) {
      const addresses = pairs.split(",").map(allowedAddress);
      return net.call("Ports/UpdatePort", { port, spec: { allowed_addresses: { addresses } } });
    },
  },
  {
    kind: "connect_subnet",
    command: "net router connect ROUTER SUBNET",
    label: ({ router, subnet }) => `Connect ${router} to ${subnet}`,
    run: ({ router, subnet }) => net.call("Routers/ConnectSubnet", { router, subnet }),
  },
  {
    kind: "connect_subnet_at_port",
    command: "net router connect ROUTER SUBNET --port PORT",
    label: ({ router, subnet }) => `Connect ${router} to ${subnet}`,
    text: () => "Another router has the subnet's gateway address, so this one needs a free port there.",
    fields: [
      {
        name: "port",
        label: "Port",
        required: true,
        options: net.names("Ports/ListPorts", (port) => isGuestPort(port) && !port.device_id && !port.binding),
      },
    ],
    run: ({ router, subnet, port }) => net.call("Routers/ConnectSubnet", { router, subnet, port }),
  },
  {
    kind: "create_router",
    command: "net router create NAME --subnet FIRST --subnet SECOND",
    label: () => "Create router",
    text: ({ first, second }) => `It connects the subnets ${first} and ${second}.`,
    fields: [NAME],
    run: ({ name, first, second }) => net.call("Routers/CreateRouter", { spec: { name }, subnets: [first, second] }),
  },
  {
    kind: "create_gateway",
    command: "net router create NAME --subnet SUBNET --external NETWORK",
    label: () => "Create router",
    text: () => "It connects the subnet to an external network.",
    fields: [NAME, SUBNET, EXTERNAL_NETWORK],
    run: ({ name, subnet, network }) =>
      net.call("Routers/CreateRouter", { spec: { name, external_network: network }, subnets: [subnet] }),
  },
  {
    kind: "set_gateway",
    command: "net router update ROUTER --external NETWORK",
    label: ({ router }) => `Set the gateway of ${router}`,
    fields: [EXTERNAL_NETWORK],
    run: ({ router, network }) => net.call("Routers/UpdateRouter", { router, spec: { external_network: network } }),
  },
  {
    kind: "create_floating_ip",
    command: "net floating-ip create --port PORT",
    label: ({ port }) => `Allocate a floating IP for ${port}`,
    run: ({ port }) => net.call("FloatingIps/CreateFloatingIp", { spec: { port } }),
  },
  {
    kind: "create_subnet",
    command: "net subnet create NETWORK CIDR",
    label: ({ network }) => `Add a subnet to ${network}`,
    role: "admin",
    fields: [{ name: "cidr", label: "CIDR", required: true }],
    run: ({ network, cidr }) => net.call("Subnets/CreateSubnet", { network, spec: { cidr, name: subnetName(network, cidr) } }),
  },
];

/**
 * The button for an answer's remedy, or its command if the user cannot apply it here.
 * @type {(answer: Net.WhyResponse) => Content}
 */
export function remedyOf({ remedy, fix }) {
  if (!remedy.length) return undefined;
  const words = ["net", ...remedy];
  return fixButtons(fixActions(NETWORK_FIXES, fix)) || copyable("Fix", photon(words.map(quote).join(" ")));
}
