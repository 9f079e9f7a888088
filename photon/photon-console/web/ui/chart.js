// Line charts over time. The legend shows the latest values, or those under the pointer.

import { bytes, date } from "../lib/format.js";
import { html, useEffect, useRef, useState } from "../vendor/preact.js";
import uPlot from "../vendor/uplot.js";
import { card } from "./widgets.js";

const RECENT_S = 15 * 60;
const DAY_S = 86_400;
const HEIGHT = 130;
const COLORS = ["#6474f0", "#14a38b", "#d9820b", "#d6549b", "#3a9fd8", "#8f6bd6"];
const BYTE_TICKS = Array.from({ length: 60 }, (_, power) => 2 ** power);
export const LINES_MAX = COLORS.length;

/**
 * Lines with one value per time, in seconds. `null` is a gap.
 * @typedef {{times: number[], lines: [name: string, values: (number | null)[]][]}} Plot
 */

/** @type {Map<string, {at: number, values: Record<string, number>}[]>} */
const recentSamples = new Map();

/**
 * Adds a sample to a series that is kept only in this tab, and returns the series.
 * @type {(key: string, values: Record<string, number>) => Plot}
 */
export function record(key, values) {
  const at = Date.now() / 1000;
  const samples = [...(recentSamples.get(key) ?? []).filter((sample) => sample.at > at - RECENT_S), { at, values }];
  recentSamples.set(key, samples);
  return {
    times: samples.map((sample) => sample.at),
    lines: Object.keys(values).map((name) => [name, samples.map((sample) => sample.values[name] ?? null)]),
  };
}

/**
 * A value between two gaps is part of no line, so it is drawn as a dot.
 * @type {(chart: uPlot, series: number) => number[]}
 */
const isolatedPoints = ({ data }, series) =>
  Array.from(data[series]).flatMap((value, index, values) =>
    value !== null && (values[index - 1] ?? null) === null && (values[index + 1] ?? null) === null ? index : [],
  );

/** @type {(chart: uPlot, ticks: number[]) => string[]} */
function timeLabels(_, ticks) {
  const isDaily = ticks[1] - ticks[0] > DAY_S - 3600 - 1;
  /** @type {Intl.DateTimeFormatOptions} */
  const options = isDaily ? { month: "short", day: "numeric" } : { timeStyle: "short", hourCycle: "h23" };
  return ticks.map((tick) => new Date(tick * 1000).toLocaleString(undefined, options));
}

/** @type {(props: {title: string, plot: Plot, format: (value: number) => string, max: number}) => Content} */
function Chart({ title, plot: { times, lines: allLines }, format, max }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const instance = useRef(/** @type {uPlot | null} */ (null));
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  const lines = allLines.slice(0, LINES_MAX);
  useEffect(() => {
    if (!host.current) return;
    const axis = { stroke: "#7c8599", grid: { stroke: "#7c859926", width: 1 }, ticks: { show: false } };
    const created = new uPlot(
      {
        width: host.current.clientWidth,
        height: HEIGHT,
        padding: [8, 24, 0, 0],
        legend: { show: false },
        cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
        hooks: { setCursor: [({ cursor }) => setPointed(cursor.idx ?? null)] },
        scales: {
          x: { range: (_, from, to) => [Math.min(from, to - 120), to + (to - from) / 100] },
          y: { range: (_, __, top) => [0, Math.max(top ?? 0, max)] },
        },
        axes: [
          { ...axis, size: 28, gap: 12, space: 60, values: timeLabels },
          {
            ...axis,
            size: 72,
            space: 22,
            ...(format === bytes && { incrs: BYTE_TICKS }),
            values: (_, ticks) => ticks.map(format),
          },
        ],
        series: [
          {},
          ...lines.map((_, index) => ({
            stroke: COLORS[index],
            fill: `${COLORS[index]}22`,
            width: 1.5,
            points: { show: false, size: 5, fill: COLORS[index], filter: isolatedPoints },
          })),
        ],
      },
      undefined,
      host.current,
    );
    const resizing = new ResizeObserver(([entry]) => created.setSize({ width: entry.contentRect.width, height: HEIGHT }));
    resizing.observe(host.current);
    instance.current = created;
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, [lines.length, max]);
  useEffect(() => instance.current?.setData([times, ...lines.map(([, values]) => values)]), [times, lines.length, max]);

  const latest = times.findLastIndex((_, index) => lines.some(([, values]) => values[index] !== null));
  const shown = pointed !== null && pointed < times.length ? pointed : latest;
  const legend = lines.map(([name, values], index) => {
    const value = values[shown] ?? null;
    return html`<span><i style=${{ background: COLORS[index] }} />${name} <b>${value === null ? "–" : format(value)}</b></span>`;
  });
  return html`<div class="chart" role="img" aria-label="Chart: ${title}" ref=${host} />
    <div class="legend">${latest < 0 ? "No samples in this range." : [legend, html`<span>${date(times[shown] * 1000)}</span>`]}</div>`;
}

/**
 * The vertical axis reaches at least `max`.
 * @type {(title: string, plot: Plot, format: (value: number) => string, max: number) => Content}
 */
export const chart = (title, plot, format, max) =>
  card(title, html`<${Chart} title=${title} plot=${plot} format=${format} max=${max} />`);
