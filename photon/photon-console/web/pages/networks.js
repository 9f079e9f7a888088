// The network section, and its routers and floating IPs.

import { nameLookup, nameOf, net } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { deletion } from "../ui/dialog.js";
import { editForm, enabled, naming } from "../ui/edit.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { mono } from "../ui/widgets.js";
import { Forwards } from "./networks/forwards.js";
import { SecurityGroup, SecurityGroups } from "./networks/groups.js";
import { Networks, routesSetting, Subnets } from "./networks/networks.js";
import { Ports } from "./networks/ports.js";
import { addressesOf, externalNetworks, isGuestPort, listAll, SUBNET } from "./networks/resources.js";
import { Topology } from "./networks/topology.js";

/** @type {Field} */
const PORT = { name: "port", label: "Port", blank: "None", options: net.names("Ports/ListPorts", isGuestPort) };

/** @type {Action} */
const createRouter = {
  label: "Create router",
  fields: [NAME, { name: "external", label: "External network", options: externalNetworks, blank: "None" }],
  command: ({ name, external }) => photon("net router create", [name], { external }),
  run: ({ name, external }) => net.call("Routers/CreateRouter", { spec: { name, external_network: external } }),
};

/** @type {(router: Net.Router, verb: "Connect" | "Disconnect") => Action} */
const wire = (router, verb) => ({
  label: verb,
  subject: nameOf(router),
  fields: [SUBNET],
  command: ({ subnet }) => photon(`net router ${verb.toLowerCase()}`, [nameOf(router), subnet]),
  run: ({ subnet }) => net.call(`Routers/${verb}Subnet`, { router: router.id, subnet }),
});

/** @type {(router: Net.Router, external: string) => Action} */
const editRouter = (router, external) =>
  editForm({
    subject: nameOf(router),
    verb: "net router update",
    settings: [
      ...naming(router),
      {
        name: "external_network",
        label: "External network",
        flag: "external",
        value: external,
        options: externalNetworks,
        blank: "None",
      },
      routesSetting("routes", router.routes),
      {
        name: "snat",
        label: "Translate outbound traffic to its external address",
        type: "checkbox",
        value: router.snat || !external,
        when: (input) => input.external_network,
      },
      enabled(router),
    ],
    send: (spec) => net.call("Routers/UpdateRouter", { router: router.id, spec }),
  });

const Routers = () =>
  live(
    () => listAll("Routers", "Networks"),
    ([rows, networks]) =>
      table(rows, {
        noun: "routers",
        empty: "Create a router to connect subnets to each other or to an external network.",
        actions: [createRouter],
        columns: {
          Name: nameOf,
          Interfaces: (row) => mono(addressesOf(row.interfaces)),
          "External IP": (row) => mono(row.external_address),
        },
        rowActions: (row) => [
          editRouter(row, nameLookup(networks)(row.external_network_id)),
          wire(row, "Connect"),
          row.interfaces.length > 0 && wire(row, "Disconnect"),
          deletion(nameOf(row), photon("net router delete", [nameOf(row)]), () =>
            net.call("Routers/DeleteRouter", { router: row.id }),
          ),
        ],
      }),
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
            photon("net floating-ip delete", [address]),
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
    subnets: ["Subnets", Subnets],
    routers: ["Routers", Routers],
    ports: ["Ports", Ports],
    groups: ["Security groups", SecurityGroups],
    floating: ["Floating IPs", FloatingIps],
    forwards: ["Forwarded ports", Forwards],
  },
  details: { group: SecurityGroup },
};
