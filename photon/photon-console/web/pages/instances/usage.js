// The usage of instances and compute nodes: the latest figures, and charts of the history.

import { nameOf, UNSCOPED, vm } from "../../lib/api.js";
import { bytes, percent, rate } from "../../lib/format.js";
import { requestProject } from "../../lib/state.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { usageCharts } from "../../ui/usage.js";
import { amount, link, warningBanners } from "../../ui/widgets.js";

/** @typedef {import("../../ui/usage.js").UsageChart<Vm.UsageFigures>} UsageChart */

/**
 * @param {string} memoryLine
 * @returns {UsageChart[]}
 */
const charts = (memoryLine) => [
  { title: "CPU", format: percent, max: 100, lines: { used: "cpu_percent" } },
  { title: "Memory", format: bytes, max: 1024, lines: { [memoryLine]: "memory_bytes", size: "memory_total_bytes" } },
  {
    title: "Network traffic per second",
    format: bytes,
    max: 1024,
    lines: { in: "network_received_bytes_per_s", out: "network_sent_bytes_per_s" },
  },
  {
    title: "Disk traffic per second",
    format: bytes,
    max: 1024,
    lines: { read: "disk_read_bytes_per_s", written: "disk_written_bytes_per_s" },
  },
  { title: "Disk operations per second", format: rate, max: 1, lines: { "reads and writes": "disk_operations_per_s" } },
];

/** @param {string} instance */
export const instanceCharts = (instance) =>
  usageCharts((range) => vm.call("Usage/GetInstanceUsage", { instance, range }), charts("resident on the node"));

/** @param {string} node */
export const nodeCharts = (node) =>
  usageCharts(
    (range) => vm.call("Usage/GetNodeUsage", { ...UNSCOPED, node, range }),
    [...charts("used"), { title: "Disk space", format: percent, max: 100, lines: { used: "disk_used_percent" } }],
  );

/** @type {(field: keyof Vm.UsageFigures, format: (value: number) => string) => (row: Vm.InstanceUsage) => Content} */
const figure =
  (field, format) =>
  ({ figures }) =>
    figures?.[field] !== undefined && amount(figures[field], format);

export const CurrentUsage = () =>
  live(
    () => vm.call("Usage/ListInstanceUsage", { project: requestProject() }),
    ({ instances, warnings }) => [
      warningBanners(warnings),
      table(instances, {
        noun: "running instances",
        empty: "An instance appears here within 20 seconds of its start.",
        columns: {
          Name: (row) => link(nameOf(row), "instances/instance", { id: row.id, tab: "Usage" }),
          Node: ({ node }) => node,
          CPU: figure("cpu_percent", percent),
          Memory: figure("memory_bytes", bytes),
          "Read/s": figure("disk_read_bytes_per_s", bytes),
          "Written/s": figure("disk_written_bytes_per_s", bytes),
          "Net in/s": figure("network_received_bytes_per_s", bytes),
          "Net out/s": figure("network_sent_bytes_per_s", bytes),
        },
      }),
    ],
  );
