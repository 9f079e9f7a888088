// Networks and their subnets.

import { nameLookup, nameOf, net } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { lines, words } from "../../lib/format.js";
import { spansProjects } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { editForm, enabled, listOf, naming } from "../../ui/edit.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { cidrsOf, listAll } from "./resources.js";

const NAT_LABEL = "Outbound access through the node's address (NAT)";
const INTERFACES_HINT = "A card, bond or bridge, such as eth1, and NODE=INTERFACE for a node that differs.";
const UPLINK = "uplink";

/** @type {Field} */
export const NETWORK = { name: "network", label: "Network", required: true, options: net.names("Networks/ListNetworks") };

/**
 * The name that the CLI gives a subnet.
 * @type {(network: string, cidr: string) => string}
 */
export const subnetName = (network, cidr) => `${network}-${cidr.split("/")[0]}`;

/** @param {string} text */
function parseRange(text) {
  const [first, last] = text.split("-").map((address) => address.trim());
  return { first, last };
}

/** @param {Net.AddressRange} range */
const rangeText = ({ first, last }) => `${first}-${last}`;

/** @type {(name: string, routes: Net.Route[]) => Setting} */
export function routesSetting(name, routes) {
  /** @param {string} text */
  function parseRoute(text) {
    const [destination, next_hop] = text.split("=");
    return { destination, next_hop };
  }
  const current = routes.map(({ destination, next_hop }) => `${destination}=${next_hop}`);
  const list = listOf(current, (items) => ({ routes: items.map(parseRoute) }), lines);
  return { name, label: "Routes", flag: "route", hint: "One CIDR=NEXT_HOP per line.", ...list };
}

/** @type {Action} */
const createNetwork = {
  label: "Create network",
  fields: [
    NAME,
    { name: "subnet", label: "Subnets", required: true, hint: "Such as 10.0.0.0/24, fd00::/64.", apiNames: ["cidr"] },
    { name: "nat", label: NAT_LABEL, type: "checkbox" },
    {
      name: "external",
      label: "External: routers and floating IPs use it",
      type: "checkbox",
      advanced: true,
      when: spansProjects,
    },
    { name: "shared", label: "Shared with all projects", type: "checkbox", advanced: true, when: spansProjects },
    { name: "physical", label: "Physical network", advanced: true, when: spansProjects },
    {
      name: "range",
      label: "Address range",
      hint: "FIRST-LAST, in the first subnet.",
      advanced: true,
      apiNames: ["allocation_ranges"],
    },
  ],
  command: ({ name, subnet, nat, ...flags }) =>
    photon("net create", [name], { subnet: words(subnet), nat: nat && "true", ...flags }),
  run({ name, subnet, physical, range, nat, external, shared }) {
    const subnets = words(subnet).map((cidr, index) => ({
      cidr,
      name: index ? subnetName(name, cidr) : name,
      allocation_ranges: range && !index ? { ranges: [parseRange(range)] } : undefined,
    }));
    const spec = { name, nat, external, shared, physical_network: physical };
    return net.call("Networks/CreateNetwork", { spec, subnets });
  },
};

/** @type {Action} */
const createLan = {
  label: "Create LAN network",
  text: "Guests join the nodes' own LAN, and get their addresses from its router. Security groups still apply to them.",
  fields: [
    NAME,
    { name: "lan", label: "Interfaces", hint: `${INTERFACES_HINT} Default: each node's uplink.`, apiNames: ["lan_interfaces"] },
    { name: "vlan", label: "VLAN", type: "number", hint: "Default: untagged.", advanced: true, apiNames: ["vlan_id"] },
    {
      name: "projects",
      label: "Other projects",
      hint: "Those that may use it, or * for all. Default: none.",
      advanced: true,
      apiNames: ["allowed_projects"],
    },
  ],
  command: ({ name, lan = UPLINK, vlan, projects = "" }) =>
    photon("net create", [name], { lan: words(lan), vlan, projects: words(projects) }),
  run: ({ name, lan = UPLINK, vlan, projects }) =>
    net.call("Networks/CreateNetwork", {
      spec: {
        name,
        lan_interfaces: { texts: words(lan) },
        vlan_id: vlan,
        allowed_projects: projects && { texts: words(projects) },
      },
    }),
};

/** @param {Net.Network} network */
const isLan = (network) => network.lan_interfaces.length > 0;

/** @type {RowAction<Net.Network>} */
const editNetwork = (network) =>
  editForm({
    subject: nameOf(network),
    verb: "net update",
    settings: [
      ...naming(network),
      { name: "mtu", label: "MTU", type: "number", value: network.mtu, required: true },
      { name: "dns_domain", label: "DNS domain", value: network.dns_domain, hint: "Empty: the cloud's default." },
      { name: "nat", label: NAT_LABEL, type: "checkbox", value: network.nat, when: () => !isLan(network) },
      {
        name: "lan_interfaces",
        label: "Interfaces",
        flag: "lan",
        hint: INTERFACES_HINT,
        required: true,
        when: () => isLan(network) && spansProjects(),
        ...listOf(network.lan_interfaces, (texts) => ({ texts })),
      },
      { name: "flow_records", label: "Log flows", type: "checkbox", value: network.flow_records },
      { name: "shared", label: "Shared with all projects", type: "checkbox", value: network.shared, when: spansProjects },
      enabled(network),
    ],
    send: (spec) => net.call("Networks/UpdateNetwork", { network: network.id, spec }),
  });

export const Networks = () =>
  live(
    () => listAll("Networks", "Subnets"),
    ([rows, subnets]) =>
      table(rows, {
        noun: "networks",
        empty: "Create a network, or launch an instance to get a default one.",
        actions: [createNetwork, spansProjects() && createLan],
        columns: {
          Name: nameOf,
          Subnets: (row) => mono(cidrsOf(row, subnets)),
          Features: (row) =>
            [
              isLan(row) && `LAN on ${row.lan_interfaces.join(" ")}`,
              row.nat && "NAT",
              row.external && "external",
              row.shared && "shared",
              !row.admin_state_up && "disabled",
            ]
              .filter(Boolean)
              .join(", "),
          MTU: (row) => row.mtu,
        },
        rowActions: (row) => [
          editNetwork(row),
          deletion(nameOf(row), photon("net delete", [nameOf(row)]), () =>
            net.call("Networks/DeleteNetwork", { network: row.id }),
          ),
        ],
      }),
  );

/** @type {Action} */
const createSubnet = {
  label: "Create subnet",
  fields: [NETWORK, { name: "cidr", label: "CIDR", required: true }, { name: "name", label: "Name" }],
  command: ({ network, cidr, name }) => photon("net subnet create", [network, cidr], { name }),
  run: ({ network, cidr, name = subnetName(network, cidr) }) =>
    net.call("Subnets/CreateSubnet", { network, spec: { cidr, name } }),
};

/** @type {RowAction<Net.Subnet>} */
const editSubnet = (subnet) =>
  editForm({
    subject: nameOf(subnet),
    verb: "net subnet update",
    settings: [
      ...naming(subnet),
      { name: "gateway", label: "Gateway", value: subnet.gateway, hint: "Empty: none." },
      {
        name: "dns_servers",
        label: "DNS servers",
        flag: "dns",
        hint: "Empty: the cloud's resolver.",
        ...listOf(subnet.dns_servers, (texts) => ({ texts })),
      },
      {
        name: "allocation_ranges",
        label: "Address ranges",
        flag: "range",
        hint: "One FIRST-LAST per line.",
        ...listOf(subnet.allocation_ranges.map(rangeText), (items) => ({ ranges: items.map(parseRange) }), lines),
      },
      routesSetting("host_routes", subnet.host_routes),
      { name: "dhcp", label: "DHCP", type: "checkbox", value: subnet.dhcp },
    ],
    send: (spec) => net.call("Subnets/UpdateSubnet", { subnet: subnet.id, spec }),
  });

export const Subnets = () =>
  live(
    () => listAll("Subnets", "Networks"),
    ([rows, networks]) => {
      const name = nameLookup(networks);
      return table(rows, {
        noun: "subnets",
        empty: "Create a network first.",
        actions: [createSubnet],
        columns: {
          Name: nameOf,
          Network: (row) => name(row.network_id),
          CIDR: (row) => mono(row.cidr),
          Gateway: (row) => mono(row.gateway),
          "Address ranges": (row) => mono(row.allocation_ranges.map(rangeText)),
          DHCP: (row) => (row.dhcp ? "on" : "off"),
        },
        rowActions: (row) => [
          editSubnet(row),
          deletion(nameOf(row), photon("net subnet delete", [nameOf(row)]), () =>
            net.call("Subnets/DeleteSubnet", { subnet: row.id }),
          ),
        ],
      });
    },
  );
