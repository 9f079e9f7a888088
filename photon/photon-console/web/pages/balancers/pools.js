// Pools and their members.

import { lb, nameOf, UNSCOPED, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { fromEnum, milliseconds, toEnum } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { useLive } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { amount, warningBanners } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { listBuckets } from "../storage.js";
import { editChecks } from "./checks.js";
import { health } from "./health.js";

const DRAIN_POLL_INTERVAL_MS = 1000;

/** @type {Field[]} */
export const MEMBER_FIELDS = [
  {
    name: "kind",
    label: "Send traffic to",
    options: [
      ["instance", "An instance"],
      ["group", "A placement group"],
      ["address", "An IP address"],
      ["host", "A host name"],
      ["bucket", "A bucket of static files"],
    ],
  },
  {
    name: "instance",
    label: "Instance",
    required: true,
    options: vm.names("Instances/ListInstances"),
    when: ({ kind }) => kind === "instance",
  },
  {
    name: "group",
    label: "Placement group",
    required: true,
    options: vm.names("Groups/ListGroups"),
    when: ({ kind }) => kind === "group",
  },
  { name: "address", label: "IP address", required: true, when: ({ kind }) => kind === "address" },
  { name: "host", label: "Host name", required: true, when: ({ kind }) => kind === "host" },
  {
    name: "bucket",
    label: "Bucket",
    required: true,
    options: async () => (await listBuckets()).map(({ name }) => name),
    when: ({ kind }) => kind === "bucket",
  },
  {
    name: "member_port",
    label: "Member port",
    type: "number",
    value: 80,
    required: true,
    when: ({ kind }) => kind !== "bucket" && kind !== "redirect",
  },
];

/** @type {(host: string, port: number) => string} */
const hostPort = (host, port) => (host?.includes(":") ? `[${host}]:${port}` : `${host}:${port}`);

/** @param {Values} input */
export function memberOperand({ instance, group, address, host, bucket, member_port }) {
  if (bucket) return `bucket:${bucket}`;
  if (instance) return `instance:${instance}:${member_port}`;
  return group ? `group:${group}:${member_port}` : hostPort(address ?? host, member_port);
}

/**
 * The part of a PoolSpec that adds the member.
 * @param {Values} input
 */
export function memberSpec({ instance, group, address, host, bucket, member_port: protocol_port }) {
  if (bucket) return { bucket };
  if (group) return { add_groups: [{ group, protocol_port }] };
  return host ? { add_hosts: [{ host, protocol_port }] } : { members: [{ instance, address, protocol_port }] };
}

/** @type {RowAction<Lb.LoadBalancer>} */
export const createPool = (balancer) => ({
  label: "Add pool",
  subject: nameOf(balancer),
  fields: [NAME, { name: "protocol", label: "Protocol", options: ["http", "h2", "tcp", "udp"] }],
  command: ({ name, protocol }) => photon("lb pool create", [nameOf(balancer), name], { protocol }),
  run: ({ name, protocol }) =>
    lb.call("Pools/CreatePool", {
      load_balancer: balancer.id,
      spec: { name, protocol: toEnum(protocol, "POOL_PROTOCOL"), health_monitor: {} },
    }),
});

/** @type {(pool: Lb.Pool) => Actions} */
function poolActions(pool) {
  const subject = nameOf(pool);
  /** @param {Lb.Input.PoolSpec} spec */
  const change = (spec) => lb.call("Pools/UpdatePool", { pool: pool.id, spec });
  /** @param {Lb.MemberGroup | Lb.MemberHost} source A placement group or a host name, whose members come and go together. */
  function removeSource(source) {
    const operand = memberOperand({ ...source, member_port: source.protocol_port });
    return deletion(
      "",
      photon("lb member remove", [subject, operand]),
      () => change({ ["group" in source ? "remove_groups" : "remove_hosts"]: [source] }),
      { label: `Remove ${operand}`, text: "All its members leave the pool." },
    );
  }
  return [
    {
      label: "Add member",
      subject,
      fields: [
        ...MEMBER_FIELDS,
        {
          name: "backup",
          label: "Use only when no other member is available",
          type: "checkbox",
          when: ({ kind }) => kind !== "group" && kind !== "bucket",
        },
      ],
      command: (input) => photon("lb member add", [subject, memberOperand(input)], { backup: input.backup }),
      run(input) {
        const { backup } = input;
        const spec = memberSpec(input);
        if (spec.members) return lb.call("Members/CreateMember", { pool: pool.id, spec: { ...spec.members[0], backup } });
        const update_hosts = backup ? spec.add_hosts?.map((host) => ({ ...host, settings: { backup } })) : undefined;
        return change({ ...spec, update_hosts });
      },
    },
    {
      label: "Edit pool",
      subject,
      fields: [
        {
          name: "algorithm",
          label: "Algorithm",
          value: fromEnum(pool.lb_algorithm, "LB_ALGORITHM"),
          options: ["round-robin", "least-connections", "source-ip", "source-ip-port", "two-random"],
        },
        { name: "fail_open", label: "Use all members when all are down", type: "checkbox", value: pool.fail_open },
        {
          name: "close_on_down",
          label: "Close a member's connections when it goes down",
          type: "checkbox",
          value: pool.close_on_down,
        },
      ],
      command: ({ algorithm, fail_open, close_on_down }) =>
        photon("lb pool update", [subject], { algorithm, "fail-open": `${fail_open}`, "close-on-down": `${close_on_down}` }),
      run: ({ algorithm, ...spec }) => change({ lb_algorithm: toEnum(algorithm, "LB_ALGORITHM"), ...spec }),
    },
    editChecks(pool),
    ...[...pool.groups, ...(pool.hosts ?? [])].map(removeSource),
    Boolean(pool.bucket) &&
      deletion("", photon("lb member remove", [subject, `bucket:${pool.bucket}`]), () => change({ remove_bucket: pool.bucket }), {
        label: `Remove bucket:${pool.bucket}`,
        text: "The pool stops serving the bucket. Its objects stay.",
      }),
    deletion(subject, photon("lb pool delete", [subject]), () => lb.call("Pools/DeletePool", { pool: pool.id }), {
      label: "Delete pool",
    }),
  ];
}

/** @type {(stats: Lb.GetMemberStatsResponse | undefined, member: Lb.Member) => Lb.MemberStats | undefined} */
const statsOf = (stats, member) => stats?.members.find(({ member_id }) => member_id === member.id);

/** @type {(member: Lb.Member, task: Task) => Promise<void>} */
async function untilIdle(member, task) {
  const cancellation = new AbortController();
  task.cancel = () => cancellation.abort(new Error("Stopped waiting. The member gets no new requests."));
  task.detach();
  for (;;) {
    const { waiting_for } = await lb.call("Machines/AwaitVersion", { ...UNSCOPED, version: member.version });
    const stats = await lb.call("Traffic/GetMemberStats", { project: member.project_id, pool: member.pool_id });
    const active = Number(statsOf(stats, member)?.active ?? 0);
    if (!waiting_for.length && !stats.warnings.length && !active) return;
    task.report(stats.warnings[0] ?? `${active} requests in progress`);
    await new Promise((resolve) => setTimeout(resolve, DRAIN_POLL_INTERVAL_MS));
    cancellation.signal.throwIfAborted();
  }
}

/**
 * A broken member has no address.
 * @param {Lb.Member} member
 */
const memberName = ({ broken_reason, instance_name, address, protocol_port }) =>
  broken_reason ? `instance:${instance_name}:${protocol_port}` : hostPort(address, protocol_port);

/** @type {(pool: Lb.Pool, member: Lb.Member) => Actions} */
function memberActions(pool, member) {
  const subject = memberName(member);
  const [operands, target] = [[nameOf(pool), subject], { pool: pool.id, member: member.id }];
  /** @param {Values} spec */
  const change = (spec) => lb.call("Members/UpdateMember", { ...target, spec });
  return [
    member.weight > 0 && {
      label: "Drain",
      isBulk: true,
      subject,
      text: "The member finishes its requests and gets no new ones until you set a weight.",
      command: () => photon("lb member drain", operands, { "until-idle": true }),
      run: async (_, task) => untilIdle(await change({ weight: 0 }), task),
    },
    {
      label: "Set weight",
      subject,
      fields: [{ name: "weight", label: "Weight", type: "number", value: member.weight || 1, required: true }],
      command: (input) => photon("lb member update", operands, input),
      run: change,
    },
    !member.group_id &&
      !member.host &&
      deletion(subject, photon("lb member remove", operands), () => lb.call("Members/DeleteMember", target), { label: "Remove" }),
  ];
}

/** @type {(status: {pool: Lb.Pool, members: Lb.MemberStatus[]}) => Content} */
export function Pool({ pool, members }) {
  const { data, error } = useLive(() => lb.call("Traffic/GetMemberStats", { pool: pool.id }));
  const rows = members.flatMap(({ member, findings }) => (member ? { ...member, findings, stats: statsOf(data, member) } : []));
  return [
    warningBanners(error ? [`No member statistics: ${error.message}`] : data?.warnings),
    table(rows, {
      noun: "members",
      heading: `Pool ${nameOf(pool)}`,
      empty: pool.bucket ? `The bucket ${pool.bucket} serves this pool.` : "Add a member to receive this pool's traffic.",
      actions: poolActions(pool),
      columns: {
        Member: (row) => html`${memberName(row)}<small>${row.name || row.host}</small>`,
        Health: (row) => health(row.findings),
        Weight: (row) => amount(row.weight),
        Active: ({ stats }) => stats && amount(stats.active),
        Requests: ({ stats }) => stats && amount(stats.requests),
        Errors: ({ stats }) => stats && amount(stats.errors),
        "Latency p99": ({ stats }) => stats && amount(stats.latency_p99_us, milliseconds),
      },
      rowActions: (member) => memberActions(pool, member),
    }),
  ];
}
