// Ports of a node's addresses that lead to a guest.

import { nameOf, net } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { ApiError } from "../../lib/http.js";
import { spansProjects } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { isGuestPort, listAll, portName, PROTOCOLS } from "./resources.js";

/** @type {(first: number, last: number) => string} */
const rangeText = (first, last) => (first === last ? `${first}` : `${first}-${last}`);

/** @param {Net.PortForward} forward */
const protocolOf = ({ protocol }) => (protocol === PROTOCOLS.udp ? "udp" : "tcp");

/** @type {(a: Net.PortForward, b: Net.PortForward) => boolean} */
const hasSamePorts = (a, b) => a.protocol === b.protocol && a.first_port === b.first_port && a.last_port === b.last_port;

/**
 * Reads the list again, because a request replaces all of it.
 * @type {(request: {port: string, project?: string}, change: (forwards: Net.PortForward[]) => Net.PortForward[]) => Promise<Net.Port>}
 */
async function changeForwards(request, change) {
  const { id, project_id, version, forwards } = await net.call("Ports/GetPort", request);
  const spec = { forwards: { forwards: change(forwards) } };
  return net.call("Ports/UpdatePort", { project: project_id, port: id, expected_version: version, spec });
}

async function guestsWithNat() {
  const [ports, networks] = await listAll("Ports", "Networks");
  // A shared network of another project is not in the list.
  const lacksNat = new Set(networks.filter(({ nat }) => !nat).map(({ id }) => id));
  return ports
    .filter((port) => isGuestPort(port) && !lacksNat.has(port.network_id))
    .map(nameOf)
    .sort();
}

/** @type {Action} */
const addForward = {
  label: "Forward port",
  text: "Clients reach the guest at the IPv4 addresses of its node. Its security groups must allow them.",
  fields: [
    { name: "port", label: "Guest", required: true, options: guestsWithNat, hint: "A port in a network with NAT." },
    { name: "protocol", label: "Protocol", options: ["tcp", "udp"] },
    {
      name: "ports",
      label: "Node ports",
      required: true,
      hint: "Such as 2222 or 10000-10100.",
      apiNames: ["forwards", "first_port", "last_port"],
    },
    { name: "guest_port", label: "First guest port", type: "number", hint: "Default: the same as the node's." },
  ],
  command({ port, protocol, ports = "", guest_port }) {
    const mapping = guest_port === undefined ? ports : `${ports}:${guest_port}`;
    return photon("net forward add", [port, protocol === "udp" ? `${mapping}/udp` : mapping]);
  },
  run({ port, protocol, ports, guest_port }) {
    if (!/^[1-9]\d{0,4}(-[1-9]\d{0,4})?$/.test(ports)) {
      throw new ApiError({ message: "Enter a port, or a range such as 10000-10100.", field: "ports" });
    }
    if (guest_port === 0) throw new ApiError({ message: "Enter a port from 1 to 65535.", field: "guest_port" });
    const [first_port, last_port = first_port] = ports.split("-").map(Number);
    const added = { protocol: PROTOCOLS[protocol], first_port, last_port, guest_port: guest_port ?? first_port };
    return changeForwards({ port }, (forwards) => [...forwards.filter((other) => !hasSamePorts(other, added)), added]);
  },
};

/** @type {(port: Net.Port, forward: Net.PortForward) => Action} */
function removeForward(port, forward) {
  const ports = `${rangeText(forward.first_port, forward.last_port)}/${protocolOf(forward)}`;
  const request = { project: port.project_id, port: port.id };
  return deletion(
    ports,
    photon("net forward remove", [nameOf(port), ports]),
    () => changeForwards(request, (forwards) => forwards.filter((other) => !hasSamePorts(other, forward))),
    // Removals from one port's list would conflict with each other.
    { label: "Remove", text: "Open TCP connections continue.", isBulk: false },
  );
}

export const Forwards = () =>
  live(
    () => listAll("Ports"),
    ([ports]) => {
      const rows = ports.flatMap((port) =>
        port.forwards.map((forward) => ({
          ...forward,
          id: `${forward.protocol}/${forward.first_port}`,
          project_id: port.project_id,
          port,
        })),
      );
      return table(rows, {
        noun: "forwarded ports",
        empty: "An operator can forward ports of a node's address to a guest in a network with NAT.",
        actions: [spansProjects() && addForward],
        columns: {
          "Node ports": (row) => mono(`${rangeText(row.first_port, row.last_port)}/${protocolOf(row)}`),
          Node: (row) => row.port.binding?.machine,
          Guest: (row) => portName(row.port),
          "Guest ports": (row) => mono(rangeText(row.guest_port, row.guest_port + row.last_port - row.first_port)),
        },
        rowActions: (row) => [removeForward(row.port, row)],
      });
    },
  );
