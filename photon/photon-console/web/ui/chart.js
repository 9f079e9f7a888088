// Live line charts. Samples are kept in the tab, so a chart starts when its page is first opened.

import { html, useEffect, useRef } from "../vendor/preact.js";
import uPlot from "../vendor/uplot.js";
import { card } from "./widgets.js";

const WINDOW_S = 15 * 60;
const HEIGHT = 130;
const COLORS = ["#6474f0", "#14a38b", "#d9820b", "#d6549b", "#3a9fd8", "#8f6bd6"];

/** @typedef {{at: number, values: Record<string, number>}[]} Series */

/** @type {Map<string, Series>} */
const histories = new Map();

/**
 * Adds a sample to the history of this name, and returns the history.
 * @type {(name: string, values: Record<string, number>) => Series}
 */
export function record(name, values) {
  const at = Date.now() / 1000;
  const series = [...(histories.get(name) ?? []).filter((sample) => sample.at > at - WINDOW_S), { at, values }];
  histories.set(name, series);
  return series;
}

/**
 * How fast counters rise per second, averaged over `windowS`.
 * @type {(counters: Series, windowS: number) => Series}
 */
export const rates = (counters, windowS) =>
  counters.slice(1).map(({ at, values }) => {
    const base = counters.findLast((sample) => sample.at <= at - windowS) ?? counters[0];
    const entries = Object.entries(values).map(([name, value]) => [
      name,
      Math.max(0, value - (base.values[name] ?? value)) / (at - base.at),
    ]);
    return { at, values: Object.fromEntries(entries) };
  });

/** @type {(firstSample: number | null) => [number, number]} */
function timeRange(firstSample) {
  const now = Date.now() / 1000;
  return [Math.min(firstSample ?? now, now - 60), now];
}

/** @type {(props: {series: Series, format: (value: number) => string, max: number}) => Content} */
function Chart({ series, format, max }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const latest = series.at(-1)?.values ?? {};
  const names = Object.keys(latest).slice(0, COLORS.length);
  useEffect(() => {
    if (!host.current) return;
    const axis = { stroke: "#7c8599", grid: { stroke: "#7c859926", width: 1 }, ticks: { show: false } };
    const created = new uPlot(
      {
        width: host.current.clientWidth,
        height: HEIGHT,
        padding: [8, 32, 0, 0],
        legend: { show: false },
        cursor: { show: false },
        scales: { x: { range: (_, from) => timeRange(from) }, y: { range: (_, __, top) => [0, Math.max(top, max)] } },
        axes: [
          { ...axis, size: 28, gap: 12, space: 90, values: "{HH}:{mm}:{ss}" },
          { ...axis, size: 72, values: (_, ticks) => ticks.map(format) },
        ],
        series: [
          {},
          ...names.map((_, index) => ({ stroke: COLORS[index], fill: `${COLORS[index]}22`, width: 2, points: { show: false } })),
        ],
      },
      undefined,
      host.current,
    );
    const resizing = new ResizeObserver(([entry]) => created.setSize({ width: entry.contentRect.width, height: HEIGHT }));
    resizing.observe(host.current);
    plot.current = created;
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, [names.join()]);
  useEffect(() => {
    if (series.length > 1)
      plot.current?.setData([
        series.map(({ at }) => at),
        ...names.map((name) => series.map(({ values }) => values[name] ?? null)),
      ]);
  }, [series]);
  const legend = names.map(
    (name, index) => html`<span><i style=${{ background: COLORS[index] }} />${name} <b>${format(latest[name])}</b></span>`,
  );
  return html`<div class="chart" ref=${host} /><div class="legend">${names.length ? legend : "Collecting samples…"}</div>`;
}

/** @type {(title: string, series: Series, format: (value: number) => string, max: number) => Content} */
export const chart = (title, series, format, max) => card(title, html`<${Chart} series=${series} format=${format} max=${max} />`);
