// Listeners and their routes (L7 policies).

import { lb, nameLookup, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { fromEnum, toEnum } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { liveTable, table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { rewriteFields, rewriteFlags, rewriteSpec, rewriteSummary } from "./rewrite.js";
import { sharingFields, sharingFlags, sharingSpec } from "./sharing.js";
import { health } from "./traffic.js";

/** @type {Field[]} */
export const LISTENER_FIELDS = [
  { name: "protocol", label: "Protocol", options: ["http", "https", "tcp", "udp"] },
  { name: "port", label: "Port", type: "number", required: true, errors: /\bport \d|protocol_port/ },
  {
    name: "certificate",
    label: "Certificate",
    required: true,
    options: lb.names("Certificates/ListCertificates"),
    when: ({ protocol }) => protocol === "https",
  },
  ...sharingFields(),
];

/** @type {(balancer: string, input: Values) => Resource} */
export const listenerSpec = (balancer, { protocol, port, certificate, pool, ...input }) => ({
  name: `${balancer}-${port}${protocol === "udp" ? "-udp" : ""}`,
  protocol: toEnum(protocol.replace("https", "terminated-https"), "LISTENER_PROTOCOL"),
  protocol_port: port,
  default_certificate: certificate,
  default_pool: pool,
  ...sharingSpec(input),
});

/** @param {Resource} listener */
export const listenerPort = ({ protocol_port, protocol }) => `${protocol_port}/${protocol.split("_").at(-1).toLowerCase()}`;
/** @param {Resource} listener */
const isHttp = ({ protocol }) => protocol.includes("HTTP");

/** @type {RowAction} */
const editListener = (listener) => ({
  label: "Edit",
  subject: nameOf(listener),
  fields: [
    { name: "access_log", label: "Access log", type: "checkbox", value: listener.access_log },
    {
      name: "abort_on_close",
      label: "Abort a request when its client disconnects",
      type: "checkbox",
      value: listener.abort_on_close,
      when: () => isHttp(listener),
    },
    ...sharingFields(listener),
    ...(isHttp(listener) ? rewriteFields(listener.rewrite) : []),
  ],
  command: (input) =>
    photon("lb listener update", [nameOf(listener)], {
      "access-log": `${input.access_log}`,
      "abort-on-close": input.abort_on_close?.toString(),
      "clear-rewrite": isHttp(listener),
      ...sharingFlags(input, listener),
      ...rewriteFlags(input),
    }),
  run: ({ access_log, abort_on_close, ...input }) =>
    lb.call("Listeners/UpdateListener", {
      listener: listener.id,
      expected_version: listener.version,
      spec: {
        access_log,
        abort_on_close,
        clear_rewrite: isHttp(listener),
        rewrite: rewriteSpec(input),
        ...sharingSpec(input, listener),
      },
    }),
});

/** @type {(listener: Resource, pools: Resource[]) => Action} */
function addRoute(listener, pools) {
  /** @param {Values} input */
  const split = (input) =>
    pools.map((pool, index) => ({ pool: nameOf(pool), weight: input[`weight${index}`] })).filter(({ weight }) => weight);
  return {
    label: "Add route",
    subject: nameOf(listener),
    text: "Matching requests are split between the pools by weight.",
    fields: [
      { name: "path", label: "Path starts with", value: "/", required: true },
      { name: "host", label: "Host", hint: "Empty: any." },
      ...pools.map((pool, index) => ({
        name: `weight${index}`,
        label: `Weight of ${nameOf(pool)}`,
        type: /** @type {const} */ ("number"),
        value: pool.id === listener.default_pool_id ? 100 : 0,
      })),
      ...rewriteFields(),
    ],
    command: (input) =>
      photon("lb policy create", [nameOf(listener)], {
        if: [`path starts with ${input.path}`, ...(input.host ? [`host = ${input.host}`] : [])],
        split: split(input)
          .map(({ pool, weight }) => `${pool}=${weight}`)
          .join(),
        ...rewriteFlags(input),
      }),
    run(input) {
      const rules = [
        { type: "RULE_TYPE_PATH", compare_type: "COMPARE_TYPE_STARTS_WITH", value: input.path },
        { type: "RULE_TYPE_HOST_NAME", value: input.host },
      ].filter(({ value }) => value);
      return lb.call("Policies/CreatePolicy", {
        listener: listener.id,
        spec: { rules: { rules }, weighted_pools: split(input), rewrite: rewriteSpec(input) },
      });
    },
  };
}

/** @param {Resource} rule */
const condition = ({ invert, type, key, compare_type, value }) =>
  [invert && "not", fromEnum(type, "RULE_TYPE"), key, fromEnum(compare_type, "COMPARE_TYPE"), value].filter(Boolean).join(" ");

/** @type {(props: {listener: Resource, pools: Resource[]}) => Content} */
function Routes({ listener, pools }) {
  const name = nameLookup(pools);
  // Without names, the table keeps the order of the positions.
  const load = async () =>
    (await lb.list("Policies/ListPolicies", { listener: listener.id })).map((policy) => ({ ...policy, name: "" }));
  return liveTable(load, {
    noun: "routes",
    heading: `Routes of ${listenerPort(listener)}`,
    empty: "All requests go to the default pool. Add a route to send some elsewhere.",
    actions: [addRoute(listener, pools)],
    columns: {
      Position: (row) => row.position,
      Conditions: (row) => mono(row.rules.map(condition)),
      Target: (row) =>
        row.weighted_pools?.map((/** @type {Resource} */ { pool, weight }) => `${name(pool)}=${weight}`).join(", ") ||
        name(row.redirect_pool_id) ||
        row.redirect_url ||
        row.redirect_prefix ||
        "reject",
      Rewrite: rewriteSummary,
    },
    rowActions: ({ id, position }) => [
      deletion(`route ${position}`, photon("lb policy delete", [nameOf(listener), id]), () =>
        lb.call("Policies/DeletePolicy", { listener: listener.id, policy: id }),
      ),
    ],
  });
}

/** @type {(balancer: Resource, statuses: Resource[], pools: Resource[]) => Content} */
export function listenerTables(balancer, statuses, pools) {
  const rows = statuses.map(({ listener, findings }) => ({ ...listener, findings }));
  /** @type {Action} */
  const add = {
    label: "Add listener",
    subject: nameOf(balancer),
    fields: [...LISTENER_FIELDS, { name: "pool", label: "Default pool", required: true, options: pools.map(nameOf) }],
    command: ({ port, protocol, certificate, pool, ...input }) =>
      photon("lb listener create", [nameOf(balancer), `${port}/${protocol}`], { certificate, pool, ...sharingFlags(input) }),
    run: (input) =>
      lb.call("Listeners/CreateListener", { load_balancer: balancer.id, spec: listenerSpec(nameOf(balancer), input) }),
  };
  return [
    table(rows, {
      noun: "listeners",
      heading: "Listeners",
      empty: "Add a listener to accept clients.",
      actions: [add],
      columns: {
        Port: listenerPort,
        "Host names": (row) => mono(row.host_names),
        State: (row) => health(row.findings),
        "Default pool": (row) => nameLookup(pools)(row.default_pool_id),
        "Access log": (row) => (row.access_log ? "on" : "off"),
        Rewrite: rewriteSummary,
      },
      rowActions: (row) => [
        editListener(row),
        deletion(nameOf(row), photon("lb listener delete", [nameOf(row)]), () =>
          lb.call("Listeners/DeleteListener", { listener: row.id }),
        ),
      ],
    }),
    rows.filter(isHttp).map((listener) => html`<${Routes} key=${listener.id} listener=${listener} pools=${pools} />`),
  ];
}
