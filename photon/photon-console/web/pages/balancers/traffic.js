// What the nodes report about a load balancer: rates and the access log.

import { lb, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { bytes, milliseconds, rate } from "../../lib/format.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { usageCharts } from "../../ui/usage.js";
import { amount, badge, mono, size, warningBanners } from "../../ui/widgets.js";

/** @template F @typedef {import("../../ui/usage.js").UsageChart<F>} UsageChart */

/** @type {UsageChart<Lb.UsageFigures>[]} */
const CHARTS = [
  {
    title: "Requests per second",
    format: rate,
    max: 1,
    lines: { requests: "requests_per_s", "5xx": "server_errors_per_s", failed: "errors_per_s" },
  },
  { title: "Connections", format: rate, max: 1, lines: { open: "active_connections", "new per second": "connections_per_s" } },
  { title: "Traffic per second", format: bytes, max: 1024, lines: { in: "received_bytes_per_s", out: "sent_bytes_per_s" } },
];

/** @param {string} load_balancer */
export const trafficCharts = (load_balancer) =>
  usageCharts((range) => lb.call("Usage/GetLoadBalancerUsage", { load_balancer, range }), CHARTS);

/** @type {RowAction<Lb.Listener>} */
const enableLog = (listener) => ({
  label: `Log port ${listener.protocol_port}`,
  subject: nameOf(listener),
  command: () => photon("lb listener update", [nameOf(listener)], { "access-log": "true" }),
  run: () => lb.call("Listeners/UpdateListener", { listener: listener.id, spec: { access_log: true } }),
});

/** @type {(load_balancer: string, listeners: Lb.ListenerStatus[]) => Content} */
export const accessLog = (load_balancer, listeners) =>
  live(
    () => lb.call("Traffic/GetAccessLog", { load_balancer, limit: 500 }),
    ({ entries, warnings }) => [
      warningBanners(warnings),
      table(entries.toReversed(), {
        noun: "log entries",
        empty: "Requests appear here while their listener's access log is on.",
        actions: listeners.map(({ listener }) => listener && !listener.access_log && enableLog(listener)),
        columns: {
          Time: ({ time }) => amount(Date.parse(time), (unixMs) => new Date(unixMs).toLocaleString()),
          Client: ({ client }) => client,
          Request: ({ method, host, path }) => method && mono(`${method} ${host}${path}`),
          Status: ({ status, error }) => badge(`${status || "–"}`, error || status >= 500 ? "bad" : "neutral", error),
          Member: ({ member }) => member,
          Sent: ({ bytes_out }) => size(bytes_out),
          Duration: ({ duration_us }) => amount(duration_us, milliseconds),
        },
      }),
    ],
  );
