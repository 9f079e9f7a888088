// What the nodes report about a load balancer: health, rates and the access log.

import { lb } from "../../lib/api.js";
import { bytes, count, milliseconds, sum } from "../../lib/format.js";
import { chart, rates, record } from "../../ui/chart.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { amount, badge, mono, size, warningBanners } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

/** Nodes report their counters every ten seconds. */
const RATE_WINDOW_S = 20;

/** @param {Lb.Finding[]} findings */
export const health = (findings) =>
  findings.map(
    ({ gets_traffic, message, machines }) =>
      html`<div>${badge(gets_traffic ? "serving" : "not serving", gets_traffic ? "good" : "bad", findings.length > 1 ? `${machines.join(", ")}: ${message}` : message)}</div>`,
  );

/** @param {string} load_balancer */
export function trafficCharts(load_balancer) {
  async function load() {
    const listeners = await lb.list("LoadBalancers/GetLoadBalancerStats", { load_balancer });
    /** @param {"total_requests" | "total_connections" | "request_errors" | "bytes_in" | "bytes_out"} field */
    const total = (field) => sum(listeners, (listener) => listener[field]);
    return [
      record(`${load_balancer} requests`, {
        requests: total("total_requests"),
        connections: total("total_connections"),
        errors: total("request_errors"),
      }),
      record(`${load_balancer} bytes`, { in: total("bytes_in"), out: total("bytes_out") }),
    ].map((counters) => rates(counters, RATE_WINDOW_S));
  }
  return live(
    load,
    ([requests, volume]) => html`<div class="columns">
    ${chart("Requests per second", requests, count, 1)}${chart("Traffic per second", volume, bytes, 1000)}
  </div>`,
  );
}

/** @param {string} load_balancer */
export const accessLog = (load_balancer) =>
  live(
    () => lb.call("Traffic/GetAccessLog", { load_balancer, limit: 500 }),
    ({ entries, warnings }) => [
      warningBanners(warnings),
      table(entries.toReversed(), {
        noun: "log entries",
        empty: "Turn on the access log on the Listeners tab, then send a request.",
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
