// The listeners of a load balancer.

import { lb, nameLookup, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { lines, toEnum } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { changedFields, changedFlags, enabled, listOf } from "../../ui/edit.js";
import { useLive } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { AccessRules } from "./access.js";
import { health } from "./health.js";
import { rewriteFields, rewriteFlags, rewriteSpec, rewriteSummary } from "./rewrite.js";
import { Routes } from "./routes.js";
import { sharingFields, sharingFlags, sharingSpec } from "./sharing.js";

/** @type {Field[]} */
export const LISTENER_FIELDS = [
  { name: "protocol", label: "Protocol", options: ["http", "https", "tcp", "udp"] },
  { name: "port", label: "Port", type: "number", required: true, apiNames: ["protocol_port"] },
  {
    name: "certificate",
    label: "Certificate",
    required: true,
    options: lb.names("Certificates/ListCertificates"),
    when: ({ protocol }) => protocol === "https",
  },
  ...sharingFields(),
];

/** @type {(balancer: string, input: Values) => Lb.Input.ListenerSpec} */
export const listenerSpec = (balancer, { protocol, port, certificate, pool, ...input }) => ({
  name: `${balancer}-${port}${protocol === "udp" ? "-udp" : ""}`,
  protocol: toEnum(protocol.replace("https", "terminated-https"), "LISTENER_PROTOCOL"),
  protocol_port: port,
  default_certificate: certificate,
  default_pool: pool,
  ...sharingSpec(input),
});

/** @param {Lb.Listener} listener */
export const listenerPort = ({ protocol_port, protocol }) => `${protocol_port}/${protocol.split("_").at(-1)?.toLowerCase()}`;
/** @param {Lb.Listener} listener */
const isHttp = ({ protocol }) => protocol.includes("HTTP");

/** @type {(listener: Lb.Listener, certificates: Lb.Certificate[]) => Setting[]} */
function certificateSettings(listener, certificates) {
  if (listener.protocol !== "LISTENER_PROTOCOL_TERMINATED_HTTPS") return [];
  const name = nameLookup(certificates);
  return [
    {
      name: "default_certificate",
      label: "Certificate",
      flag: "certificate",
      value: name(listener.default_certificate_id),
      options: certificates.map(nameOf),
    },
    {
      name: "sni_certificates",
      label: "More certificates",
      flag: "sni-certificate",
      hint: "One name per line. Each serves the host names in it.",
      ...listOf(listener.sni_certificate_ids.map(name), (names) => ({ certificates: names }), lines),
      // The option adds to the list, unless an empty string clears it first.
      toFlag: (text) => ["", ...lines(text)],
    },
  ];
}

/** @type {(listener: Lb.Listener, pools: Lb.Pool[], certificates: Lb.Certificate[]) => Setting[]} */
function listenerSettings(listener, pools, certificates) {
  /** @type {(name: keyof Lb.Listener, label: string, hint?: string) => Setting} */
  const number = (name, label, hint) => ({
    name,
    label,
    hint,
    type: "number",
    value: Number(listener[name]),
    required: true,
    advanced: true,
  });
  return [
    {
      name: "default_pool",
      label: "Default pool",
      flag: "pool",
      value: nameLookup(pools)(listener.default_pool_id),
      options: pools.map(nameOf),
      blank: "None",
    },
    {
      name: "allowed_cidrs",
      label: "Allowed clients",
      flag: "allow",
      hint: "CIDRs. Empty: all.",
      ...listOf(listener.allowed_cidrs, (cidrs) => ({ cidrs })),
    },
    ...certificateSettings(listener, certificates),
    { name: "access_log", label: "Access log", type: "checkbox", value: listener.access_log },
    { name: "compression", label: "Compress text", type: "checkbox", value: listener.compression, when: () => isHttp(listener) },
    {
      name: "abort_on_close",
      label: "Abort a request when its client disconnects",
      type: "checkbox",
      value: listener.abort_on_close,
      when: () => isHttp(listener),
    },
    enabled(listener),
    number("timeout_client_data_ms", "Client timeout (ms)"),
    {
      ...number("timeout_client_pause_ms", "Paused download timeout (ms)", "0: the client timeout."),
      when: () => isHttp(listener),
    },
    number("timeout_member_connect_ms", "Member connect timeout (ms)"),
    number("timeout_member_data_ms", "Member timeout (ms)"),
    { ...number("timeout_tunnel_ms", "WebSocket and event stream timeout (ms)"), when: () => isHttp(listener) },
    { ...number("request_body_limit", "Request body limit (bytes)", "0: no limit."), when: () => isHttp(listener) },
    number("connection_limit", "Connections per node", "0: no limit."),
    number("client_connection_limit", "Connections per client", "0: no limit."),
    { ...number("client_request_limit", "Requests per client and second", "0: no limit."), when: () => isHttp(listener) },
  ];
}

/** @type {(listener: Lb.Listener, settings: Setting[]) => Action} */
const editListener = (listener, settings) => ({
  label: "Edit",
  subject: nameOf(listener),
  fields: [...settings, ...sharingFields(listener), ...(isHttp(listener) ? rewriteFields(listener.rewrite) : [])],
  command: (input) =>
    photon("lb listener update", [nameOf(listener)], {
      ...changedFlags(settings, input),
      "clear-rewrite": Boolean(listener.rewrite),
      ...sharingFlags(input, listener),
      ...rewriteFlags(input),
    }),
  run: (input) =>
    lb.call("Listeners/UpdateListener", {
      listener: listener.id,
      expected_version: listener.version,
      spec: {
        ...changedFields(settings, input),
        clear_rewrite: Boolean(listener.rewrite),
        rewrite: rewriteSpec(input),
        ...sharingSpec(input, listener),
      },
    }),
});

/** @type {(props: {balancer: Lb.LoadBalancer, statuses: Lb.ListenerStatus[], pools: Lb.Pool[]}) => Content} */
export function Listeners({ balancer, statuses, pools }) {
  const { data: certificates = [] } = useLive(() => lb.list("Certificates/ListCertificates"));
  const rows = statuses.flatMap(({ listener, findings }) => (listener ? { ...listener, findings } : []));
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
        editListener(row, listenerSettings(row, pools, certificates)),
        deletion(nameOf(row), photon("lb listener delete", [nameOf(row)]), () =>
          lb.call("Listeners/DeleteListener", { listener: row.id }),
        ),
      ],
    }),
    rows.filter(isHttp).flatMap((listener) => {
      const props = { listener, port: listenerPort(listener), pools };
      return [
        html`<${Routes} key=${`routes ${listener.id}`} ...${props} />`,
        html`<${AccessRules} key=${`access ${listener.id}`} ...${props} />`,
      ];
    }),
  ];
}
