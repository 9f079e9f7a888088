// The network interfaces of an instance.

import { nameLookup, nameOf, net, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { liveTable } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { interfaceOperand } from "./launch.js";
import { operate } from "./lifecycle.js";

/** @type {RowAction<Vm.Instance>} */
const attach = (instance) => ({
  label: "Attach network",
  subject: nameOf(instance),
  text: "The guest gets the new address by DHCP. Most Linux guests must be configured to request it.",
  fields: [
    { name: "network", label: "Network", required: true, options: net.names("Networks/ListNetworks") },
    { name: "address", label: "Address", hint: "Default: any free address." },
    { name: "group", label: "Security group", options: net.names("SecurityGroups/ListSecurityGroups"), blank: "Default" },
  ],
  command: ({ network, address, group }) =>
    photon("vm network attach", [nameOf(instance), interfaceOperand(network, address, group)]),
  run({ network, address, group }, task) {
    const spec = { network, address, security_groups: group && [group] };
    return operate(task, "Interfaces/AttachInterface", { instance: instance.id, interface: spec });
  },
});

/** @type {(instance: Vm.Instance, nic: Vm.NetworkInterface & {id: string, name: string}) => Action} */
const detach = (instance, nic) => ({
  label: "Detach",
  subject: nic.name,
  text: nic.ends_with_instance ? "Its port is deleted, which frees its addresses." : "Its port is kept.",
  command: () => photon("vm network detach", [nameOf(instance), nic.mac_address]),
  run: (_, task) => operate(task, "Interfaces/DetachInterface", { instance: instance.id, interface: nic.id }),
});

/** @param {Vm.Instance} instance */
export function interfaces(instance) {
  async function load() {
    const current = await vm.call("Instances/GetInstance", { instance: instance.id });
    const networkName = nameLookup(await net.list("Networks/ListNetworks"));
    /** @param {Vm.NetworkInterface} nic */
    const toRow = (nic) => ({ ...nic, id: nic.port_id, name: networkName(nic.network_id) });
    return current.interfaces.map(toRow);
  }
  return liveTable(load, {
    noun: "interfaces",
    empty: "Attach a network to connect the instance.",
    actions: [attach(instance)],
    columns: {
      Network: ({ name }) => name,
      Addresses: ({ addresses }) => mono(addresses),
      "MAC address": ({ mac_address }) => mono(mac_address),
    },
    rowActions: (nic) => [detach(instance, nic)],
  });
}
