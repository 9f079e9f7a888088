// The form for a pool's health checks.

import { lb, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { changedFields, changedFlags } from "../../ui/edit.js";

/** The API's types, by their names in the CLI. */
const TYPES = /** @type {const} */ ({
  none: "HEALTH_MONITOR_TYPE_NONE",
  tcp: "HEALTH_MONITOR_TYPE_TCP",
  http: "HEALTH_MONITOR_TYPE_HTTP",
  https: "HEALTH_MONITOR_TYPE_HTTPS",
  tls: "HEALTH_MONITOR_TYPE_TLS_HELLO",
  grpc: "HEALTH_MONITOR_TYPE_GRPC",
  udp: "HEALTH_MONITOR_TYPE_UDP_CONNECT",
});

/** @param {Values} input */
const isChecked = ({ check }) => check !== "none";
/** @param {Values} input */
const isHttp = ({ check }) => /^http/.test(check);

/** @type {RowAction<Lb.Pool>} */
export function editChecks(pool) {
  const monitor = pool.health_monitor;
  const [current] = Object.entries(TYPES).find(([, type]) => type === monitor?.type) ?? ["none"];
  /** @type {(name: keyof Lb.HealthMonitor, label: string, flag: string) => Setting} */
  const number = (name, label, flag) => ({
    name,
    label,
    flag,
    type: "number",
    value: monitor && Number(monitor[name]),
    required: Boolean(monitor),
    when: isChecked,
  });
  /** @type {Setting[]} */
  const settings = [
    {
      name: "expected_codes",
      label: "Expected statuses",
      flag: "check-codes",
      value: monitor?.expected_codes,
      hint: "Such as 200-204.",
      when: isHttp,
    },
    { name: "domain_name", label: "Host header", flag: "check-host", value: monitor?.domain_name, when: isHttp },
    number("delay_ms", "Interval (ms)", "check-interval"),
    number("timeout_ms", "Timeout (ms)", "check-timeout"),
    number("max_retries", "Successes until up", "check-rise"),
    number("max_retries_down", "Failures until down", "check-fall"),
  ];
  return {
    label: "Edit health check",
    subject: nameOf(pool),
    fields: [
      { name: "check", label: "Check", value: current, options: Object.keys(TYPES) },
      { name: "url_path", label: "Path", value: monitor?.url_path || "/", required: true, when: isHttp },
      ...settings,
    ],
    command: (input) =>
      photon("lb pool update", [nameOf(pool)], {
        check: input.url_path ? `${input.check}:${input.url_path}` : input.check,
        ...changedFlags(settings, input),
      }),
    run(input) {
      const type = TYPES[/** @type {keyof typeof TYPES} */ (input.check)];
      const health_monitor = { type, url_path: input.url_path, ...changedFields(settings, input) };
      return lb.call("Pools/UpdatePool", { pool: pool.id, spec: { health_monitor } });
    },
  };
}
