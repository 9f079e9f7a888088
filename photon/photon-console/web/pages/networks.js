// Networks, routers, ports and floating IPs.

import { nameLookup, nameOf, net } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { lines, words } from "../lib/format.js";
import { isOperator } from "../lib/state.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable, table } from "../ui/table.js";
import { mono } from "../ui/widgets.js";
import { SecurityGroup, SecurityGroups } from "./networks/groups.js";
import { addressesOf, cidrsOf, isGuestPort, listAll, portName } from "./networks/resources.js";
import { Topology } from "./networks/topology.js";

const externalNetworks = net.names("Networks/ListNetworks", (network) => network.external);
/** @type {Field} */
const SUBNET = {
  name: "subnet",
  label: "Subnet",
  required: true,
  options: async () => (await net.list("Subnets/ListSubnets")).map(({ id, cidr }) => [id, cidr]),
};
/** @type {Field} */
const PORT = { name: "port", label: "Port", blank: "None", options: net.names("Ports/ListPorts", isGuestPort) };

/** @type {Action} */
const createNetwork = {
  label: "Create network",
  fields: [
    NAME,
    { name: "subnet", label: "Subnets", required: true, hint: "Such as 10.0.0.0/24, fd00::/64.", errors: /cidr/ },
    { name: "nat", label: "Outbound access through the node's address (NAT)", type: "checkbox" },
    { name: "external", label: "External: routers and floating IPs use it", type: "checkbox", advanced: true, when: isOperator },
    { name: "shared", label: "Shared with all projects", type: "checkbox", advanced: true, when: isOperator },
    { name: "physical", label: "Physical network", advanced: true, when: isOperator },
    { name: "range", label: "Address range", hint: "FIRST-LAST, in the first subnet.", advanced: true, errors: /allocation/ },
  ],
  command: ({ name, subnet, nat, ...flags }) =>
    photon("net create", [name], { subnet: words(subnet), nat: nat && "true", ...flags }),
  run({ subnet, physical, range, ...spec }) {
    const [first, last] = range?.split("-") ?? [];
    const subnets = words(subnet).map((cidr, index) => ({
      cidr,
      allocation_ranges: range && !index ? { ranges: [{ first, last }] } : undefined,
    }));
    return net.call("Networks/CreateNetwork", { spec: { ...spec, physical_network: physical }, subnets });
  },
};

const Networks = () =>
  live(
    () => listAll("Networks", "Subnets"),
    ([rows, subnets]) =>
      table(rows, {
        noun: "networks",
        empty: "Create a network, or launch an instance to get a default one.",
        actions: [createNetwork],
        columns: {
          Name: nameOf,
          Subnets: (row) => mono(cidrsOf(row, subnets)),
          Features: (row) => [row.nat && "NAT", row.external && "external", row.shared && "shared"].filter(Boolean).join(", "),
          MTU: (row) => row.mtu,
        },
        rowActions: (row) => [
          deletion(nameOf(row), photon("net delete", [nameOf(row)]), () =>
            net.call("Networks/DeleteNetwork", { network: row.id }),
          ),
        ],
      }),
  );

/** @type {Action} */
const createRouter = {
  label: "Create router",
  fields: [NAME, { name: "external", label: "External network", options: externalNetworks, blank: "None" }],
  command: ({ name, external }) => photon("net router create", [name], { external }),
  run: ({ name, external }) => net.call("Routers/CreateRouter", { spec: { name, external_network: external } }),
};

/** @type {(router: Resource, verb: string) => Action} */
const wire = (router, verb) => ({
  label: verb,
  subject: nameOf(router),
  fields: [SUBNET],
  command: ({ subnet }) => photon(`net router ${verb.toLowerCase()}`, [nameOf(router), subnet]),
  run: ({ subnet }) => net.call(`Routers/${verb}Subnet`, { router: router.id, subnet }),
});

const Routers = () =>
  liveTable(() => net.list("Routers/ListRouters"), {
    noun: "routers",
    empty: "Create a router to connect subnets to each other or to an external network.",
    actions: [createRouter],
    columns: {
      Name: nameOf,
      Interfaces: (row) => mono(addressesOf(row.interfaces)),
      "External IP": (row) => mono(row.external_address),
    },
    rowActions: (row) => [
      wire(row, "Connect"),
      row.interfaces.length > 0 && wire(row, "Disconnect"),
      deletion(nameOf(row), photon("net router delete", [nameOf(row)]), () =>
        net.call("Routers/DeleteRouter", { router: row.id }),
      ),
    ],
  });

/** @type {(port: Resource, current: string[]) => Action} */
const setGroups = (port, current) => ({
  label: "Set security groups",
  subject: portName(port),
  fields: [
    {
      name: "groups",
      label: "Security groups",
      type: "textarea",
      value: current.join("\n"),
      required: true,
      hint: "One name per line.",
    },
  ],
  command: ({ groups }) => photon("net port update", [nameOf(port)], { group: lines(groups) }),
  run: ({ groups }) =>
    net.call("Ports/UpdatePort", {
      port: port.id,
      expected_version: port.version,
      spec: { security_groups: { texts: lines(groups) } },
    }),
});

const Ports = () =>
  live(
    () => listAll("Ports", "Networks", "SecurityGroups"),
    ([rows, ...others]) => {
      const name = nameLookup(others.flat());
      return table(rows.filter(isGuestPort), {
        noun: "ports",
        empty: "Launch an instance. It gets a port in its network.",
        columns: {
          Name: portName,
          Network: (row) => name(row.network_id),
          Addresses: (row) => mono(addressesOf(row.fixed_ips)),
          "Security groups": (row) => row.security_group_ids.map(name).join(", "),
          Node: (row) => row.binding?.machine,
        },
        rowActions: (row) => [
          setGroups(row, row.security_group_ids.map(name)),
          !row.device_id &&
            deletion(portName(row), photon("net port delete", [nameOf(row)]), () =>
              net.call("Ports/DeletePort", { port: row.id }),
            ),
        ],
      });
    },
  );

/** @type {Action} */
const allocate = {
  label: "Allocate floating IP",
  fields: [{ name: "external", label: "External network", required: true, options: externalNetworks }, PORT],
  command: (input) => photon("net floating-ip create", [], input),
  run: ({ external, port }) => net.call("FloatingIps/CreateFloatingIp", { spec: { external_network: external, port } }),
};

const FloatingIps = () =>
  live(
    () => listAll("FloatingIps", "Ports"),
    ([rows, ports]) => {
      const name = nameLookup(ports);
      return table(rows, {
        noun: "floating IPs",
        empty: "Connect a router to an external network, then allocate an address for an instance.",
        actions: [allocate],
        columns: {
          Address: (row) => mono(row.address),
          Port: (row) => name(row.port_id),
          "Fixed address": (row) => mono(row.fixed_address),
          "DNS name": (row) => row.dns_name,
        },
        rowActions: ({ id, address }) => [
          {
            label: "Associate",
            subject: address,
            fields: [PORT],
            command: ({ port = "" }) => photon("net floating-ip move", [address, port]),
            run: ({ port = "" }) => net.call("FloatingIps/UpdateFloatingIp", { floating_ip: id, spec: { port } }),
          },
          deletion(
            address,
            photon("net floating-ip release", [address]),
            () => net.call("FloatingIps/DeleteFloatingIp", { floating_ip: id }),
            { label: "Release" },
          ),
        ],
      });
    },
  );

/** @type {Section} */
export const networks = {
  title: "Networks",
  icon: "network",
  tabs: {
    topology: ["Topology", Topology],
    list: ["Networks", Networks],
    routers: ["Routers", Routers],
    ports: ["Ports", Ports],
    groups: ["Security groups", SecurityGroups],
    floating: ["Floating IPs", FloatingIps],
  },
  details: { group: SecurityGroup },
};
