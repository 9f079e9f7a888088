// Charts of the usage histories that the services keep, with a choice of range.

import { toEnum } from "../lib/format.js";
import { html, useMemo, useState } from "../vendor/preact.js";
import { chart } from "./chart.js";
import { live } from "./live.js";
import { warningBanners } from "./widgets.js";

/** Nodes take a sample this often, so a history is not loaded more often. */
const SAMPLE_INTERVAL_MS = 10_000;
const OPTIONS = {
  range: { hour: "Last hour", day: "Last day", week: "Last week", month: "Last month" },
  statistic: { mean: "Average", peak: "Peak" },
};

/** @typedef {"mean" | "peak"} Statistic */
/**
 * @template F
 * @typedef {Omit<Vm.UsageHistory, "points"> & {points: {unix_ms: Int64, mean?: F, peak?: F}[]}} History
 */
/**
 * `lines` maps each line's name to its figure.
 * @template F
 * @typedef {{title: string, format: (value: number) => string, max: number, lines: Record<string, keyof F>}} UsageChart
 */

/** The choice carries over to the next page. */
let lastChoice = { range: "hour", statistic: "mean" };

/**
 * Puts one figure of each history on the steps of the first.
 * @type {<F>(lines: {name: string, history: History<F>, value: (figures: F) => unknown}[], statistic: Statistic) => import("./chart.js").Plot}
 */
export function plot(lines, statistic) {
  const { start_unix_ms, end_unix_ms, step_s } = lines[0].history;
  const times = /** @type {number[]} */ ([]);
  for (let time = Number(start_unix_ms) / 1000; time <= Number(end_unix_ms) / 1000; time += Number(step_s)) times.push(time);
  return {
    times,
    lines: lines.map(({ name, history, value }) => {
      const figuresAt = new Map(history.points.map((point) => [Number(point.unix_ms) / 1000, point[statistic]]));
      const values = times.map((time) => figuresAt.get(time)).map((figures) => Number(figures && value(figures)));
      return [name, values.map((number) => (Number.isFinite(number) ? number : null))];
    }),
  };
}

/** @type {<T>(load: () => Promise<T>) => () => Promise<T>} */
function throttled(load) {
  /** @type {{at: number, data: Awaited<ReturnType<typeof load>>} | undefined} */
  let last;
  return async () => {
    if (!last || performance.now() - last.at >= SAMPLE_INTERVAL_MS) last = { at: performance.now(), data: await load() };
    return last.data;
  };
}

/** @type {(props: {load: (range: any) => Promise<History<any>[]>, show: (histories: any, statistic: any) => Content, note?: Content}) => Content} */
function HistoryCharts({ load, show, note }) {
  const [choice, setChoice] = useState(lastChoice);
  const loadRange = useMemo(() => throttled(() => load(toEnum(choice.range, "USAGE_RANGE"))), [choice.range]);
  /** @type {(key: keyof typeof OPTIONS, label: string) => Content} */
  function select(key, label) {
    /** @param {{currentTarget: HTMLSelectElement}} event */
    const choose = ({ currentTarget }) => setChoice((lastChoice = { ...choice, [key]: currentTarget.value }));
    return html`<select aria-label=${label} value=${choice[key]} onChange=${choose}>
      ${Object.entries(OPTIONS[key]).map(([value, text]) => html`<option value=${value}>${text}</option>`)}
    </select>`;
  }
  const charts = live(
    loadRange,
    (histories) => [
      warningBanners(histories.flatMap(({ warnings }) => warnings)),
      html`<div class="columns charts">${show(histories, choice.statistic)}</div>`,
    ],
    [loadRange],
  );
  return html`<div class="chart-options">${note && html`<small>${note}</small>`}${select("range", "Range")}${select("statistic", "Statistic")}</div>
    ${charts}`;
}

/**
 * Shows charts of several histories. `key` must change when `load` does.
 * @type {<H extends History<any>>(key: string, load: (range: Vm.UsageRange) => Promise<H[]>, show: (histories: H[], statistic: Statistic) => Content, note?: Content) => Content}
 */
export const historyCharts = (key, load, show, note) =>
  html`<${HistoryCharts} key=${key} load=${load} show=${show} note=${note} />`;

/**
 * Shows the charts of one history.
 * @type {<F>(load: (range: Vm.UsageRange) => Promise<History<F>>, charts: UsageChart<F>[]) => Content}
 */
export const usageCharts = (load, charts) =>
  historyCharts(
    "usage",
    async (range) => [await load(range)],
    ([history], statistic) =>
      charts.map(({ title, format, max, lines }) => {
        const sources = Object.entries(lines).map(([name, field]) => ({
          name,
          history,
          value: (/** @type {any} */ figures) => figures[field],
        }));
        return chart(title, plot(sources, statistic), format, max);
      }),
  );
