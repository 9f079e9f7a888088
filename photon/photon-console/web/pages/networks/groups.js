// Security groups and their rules.

import { nameLookup, nameOf, net } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { toEnum } from "../../lib/format.js";
import { ApiError } from "../../lib/http.js";
import { deletion } from "../../ui/dialog.js";
import { editForm, naming } from "../../ui/edit.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { liveTable, table } from "../../ui/table.js";
import { heading, link, mono, time } from "../../ui/widgets.js";
import { listAll, PROTOCOLS } from "./resources.js";

/** The source addresses of the nodes and their load balancers: `prismnet_proto::hosts::HOSTS`. */
export const HOSTS = "169.254.192.0/18";

/** @type {Action} */
const createGroup = {
  label: "Create security group",
  text: "A new group allows all outbound traffic and no inbound traffic.",
  fields: [NAME],
  command: ({ name }) => photon("net group create", [name]),
  run: (spec) => net.call("SecurityGroups/CreateSecurityGroup", { spec }),
};

export const SecurityGroups = () =>
  liveTable(() => net.list("SecurityGroups/ListSecurityGroups"), {
    noun: "security groups",
    empty: "Create a group, add rules, and assign it to ports.",
    actions: [createGroup],
    columns: {
      Name: (row) => link(nameOf(row), "networks/group", { id: row.id }),
      Description: (row) => row.description,
      Created: (row) => time(row.created_unix_ms),
    },
    rowActions: (row) => [
      editForm({
        subject: nameOf(row),
        verb: "net group update",
        settings: naming(row),
        send: (spec) => net.call("SecurityGroups/UpdateSecurityGroup", { security_group: row.id, spec }),
      }),
      deletion(nameOf(row), photon("net group delete", [nameOf(row)]), () =>
        net.call("SecurityGroups/DeleteSecurityGroup", { security_group: row.id }),
      ),
    ],
  });

/**
 * One rule for each IP version that the remote end can have.
 * @type {(input: Values) => Net.Input.RuleSpec[]}
 */
function ruleSpecs({ direction, protocol, ports, remote, cidr, group }) {
  const range = /^(\d+)(?:-(\d+))?$/.exec(ports);
  if (ports && !range) throw new ApiError({ field: "ports", message: "Expected a port or a range, such as 443 or 8000-8100." });
  const prefix = remote === "hosts" ? HOSTS : cidr;
  const versions = prefix ? [prefix.includes(":") ? "ipv6" : "ipv4"] : ["ipv4", "ipv6"];
  return versions.map((version) => ({
    direction: direction === "from" ? "DIRECTION_INGRESS" : "DIRECTION_EGRESS",
    ethertype: toEnum(version, "ETHER_TYPE"),
    protocol: PROTOCOLS[protocol === "icmp" && version === "ipv6" ? "icmpv6" : protocol],
    port_range_min: range ? Number(range[1]) : undefined,
    port_range_max: range ? Number(range[2] ?? range[1]) : undefined,
    remote_ip_prefix: prefix,
    remote_group: group,
  }));
}

/** @type {RowAction<{id: string, name: string}>} */
const addRule = (owner) => ({
  label: "Add rule",
  subject: nameOf(owner),
  fields: [
    {
      name: "direction",
      label: "Direction",
      required: true,
      options: [
        ["from", "Inbound"],
        ["to", "Outbound"],
      ],
    },
    { name: "protocol", label: "Protocol", required: true, options: ["tcp", "udp", "icmp", "all"] },
    {
      name: "ports",
      label: "Ports",
      hint: "Such as 443 or 8000-8100. Empty: all.",
      apiNames: ["port_range_min", "port_range_max"],
      when: ({ protocol }) => protocol !== "icmp" && protocol !== "all",
    },
    {
      name: "remote",
      label: "Remote",
      options: [
        ["all", "Anywhere"],
        ["hosts", "Nodes and load balancers"],
        ["cidr", "An address range"],
        ["group", "A security group"],
      ],
    },
    { name: "cidr", label: "CIDR", required: true, apiNames: ["remote_ip_prefix"], when: ({ remote }) => remote === "cidr" },
    {
      name: "group",
      label: "Security group",
      required: true,
      options: net.names("SecurityGroups/ListSecurityGroups"),
      when: ({ remote }) => remote === "group",
    },
  ],
  command: ({ direction, protocol, ports, remote, cidr, group }) =>
    photon("net group allow", [nameOf(owner), ports ? `${protocol}:${ports}` : protocol], {
      [direction]: group ? `group:${group}` : (cidr ?? remote),
    }),
  run: (input) => net.call("SecurityGroups/AddRules", { security_group: owner.id, rules: ruleSpecs(input) }),
});

/** @param {Net.Rule} rule */
function traffic({ protocol, port_range_min, port_range_max }) {
  const name = Object.keys(PROTOCOLS).find((key) => PROTOCOLS[key] === protocol) ?? `${protocol ?? "all"}`;
  const ports = [...new Set([port_range_min, port_range_max])].filter((port) => port !== undefined);
  return ports.length ? `${name}:${ports.join(name.startsWith("icmp") ? "/" : "-")}` : name;
}

/** @type {Page} */
export const SecurityGroup = ({ id }) =>
  live(
    () => Promise.all([net.list("SecurityGroups/ListRules", { security_group: id }), listAll("SecurityGroups", "AddressGroups")]),
    ([rules, groups]) => {
      const name = nameLookup(groups.flat());
      /** @param {Net.Rule} rule */
      function remote({ remote_ip_prefix: prefix, remote_group_id, remote_address_group_id }) {
        const group = remote_group_id || remote_address_group_id;
        return group ? `group ${name(group)}` : prefix === HOSTS ? "nodes and load balancers" : prefix || "anywhere";
      }
      return [
        heading(`Security group ${name(id)}`),
        table(rules, {
          noun: "rules",
          empty: "All traffic is blocked. Add a rule to allow some.",
          actions: [addRule({ id, name: name(id) })],
          columns: {
            Direction: (rule) => (rule.direction.endsWith("INGRESS") ? "inbound" : "outbound"),
            Traffic: (rule) => mono(traffic(rule)),
            Remote: remote,
            "IP version": (rule) => `IPv${rule.ethertype.at(-1)}`,
          },
          rowActions: (rule) => [
            deletion(
              `rule ${traffic(rule)}`,
              photon("net group disallow", [rule.id]),
              () => net.call("SecurityGroups/DeleteRule", { rule: rule.id }),
              { text: "Connections that only this rule allows end at once." },
            ),
          ],
        }),
      ];
    },
  );
