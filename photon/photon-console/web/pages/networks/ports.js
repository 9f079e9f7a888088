// The ports of instances and other guests.

import { nameLookup, nameOf, net } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { lines } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { editForm, enabled, listOf, naming } from "../../ui/edit.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { NETWORK } from "./networks.js";
import { addressesOf, isGuestPort, listAll, portName } from "./resources.js";

/** @type {Action} */
const createPort = {
  label: "Create port",
  fields: [NAME, NETWORK, { name: "address", label: "Address", hint: "Default: any free address." }],
  command: ({ name, network, address }) => photon("net port create", [network, name], { address }),
  run: ({ name, network, address }) =>
    net.call("Ports/CreatePort", { network, spec: { name, fixed_ips: address && { fixed_ips: [{ address }] } } }),
};

/** @type {(port: Net.Port, groups: string[]) => Action} */
const editPort = (port, groups) =>
  editForm(
    {
      subject: nameOf(port),
      verb: "net port update",
      settings: [
        ...naming(port),
        { name: "dns_name", label: "DNS name", value: port.dns_name },
        { name: "bandwidth_mbps", label: "Bandwidth (Mbit/s)", type: "number", value: port.bandwidth_mbps, hint: "0: no limit." },
        {
          name: "security_groups",
          label: "Security groups",
          flag: "group",
          hint: "One name per line.",
          ...listOf(groups, (texts) => ({ texts }), lines),
        },
        enabled(port),
      ],
      send: (spec) => net.call("Ports/UpdatePort", { port: port.id, expected_version: port.version, spec }),
    },
    { subject: portName(port) },
  );

export const Ports = () =>
  live(
    () => listAll("Ports", "Networks", "SecurityGroups"),
    ([rows, networks, groups]) => {
      const name = nameLookup([...networks, ...groups]);
      return table(rows.filter(isGuestPort), {
        noun: "ports",
        empty: "Launch an instance. It gets a port in its network.",
        actions: [createPort],
        columns: {
          Name: portName,
          Network: (row) => name(row.network_id),
          Addresses: (row) => mono(addressesOf(row.fixed_ips)),
          "Security groups": (row) => row.security_group_ids.map(name).join(", "),
          Node: (row) => row.binding?.machine,
        },
        rowActions: (row) => [
          editPort(row, row.security_group_ids.map(name)),
          !row.device_id &&
            deletion(portName(row), photon("net port delete", [nameOf(row)]), () =>
              net.call("Ports/DeletePort", { port: row.id }),
            ),
        ],
      });
    },
  );
