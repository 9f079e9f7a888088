// The picture of a project's networks, with the answer of `why` drawn on it.

import { net } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { showsAllProjects } from "../../lib/state.js";
import { live, useLive } from "../../ui/live.js";
import { card, copyable, projectPrompt } from "../../ui/widgets.js";
import { html, useState } from "../../vendor/preact.js";
import { remedyOf } from "../fixes/network.js";
import { BOX, buildGraph, findPath } from "./graph.js";
import { listAll, PROTOCOLS } from "./resources.js";

/** @typedef {import("./graph.js").Vertex} Vertex */

/** @type {Record<string, [title: string, tone: Tone, mark: string]>} */
const OUTCOMES = {
  OUTCOME_REACHED: ["Reachable", "good", "✓"],
  OUTCOME_ONE_WAY: ["No replies", "warn", "!"],
  OUTCOME_STOPPED: ["Blocked", "bad", "✕"],
  OUTCOME_BEYOND: ["Leaves the project", "warn", "?"],
};
const MARGIN = 32;

/** @type {(text: string, length: number) => string} */
const shorten = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);

/** @param {Vertex[]} edge */
function curve(edge) {
  const [left, right] = edge.toSorted((a, b) => a.x - b.x);
  const [x1, y1, y2] = [left.x + BOX.width, left.y + BOX.height / 2, right.y + BOX.height / 2];
  const x2 = Math.max(x1, right.x);
  const bend = x1 === x2 ? x1 + MARGIN / 2 : (x1 + x2) / 2;
  return { d: `M${x1} ${y1}C${bend} ${y1} ${bend} ${y2} ${x2} ${y2}`, middle: `translate(${bend} ${(y1 + y2) / 2})` };
}

/**
 * The mark is at the destination, unless the packet is dropped before the destination's rules see it.
 * @type {(path: Vertex[], answer: Net.WhyResponse) => Content}
 */
function trace(path, { outcome, reason }) {
  const [, tone, mark] = OUTCOMES[outcome];
  const hops = path.slice(1).map((vertex, index) => curve([path[index], vertex]));
  const last = tone === "bad" && reason !== "refused_in" ? 0 : hops.length - 1;
  return (
    hops.length > 0 &&
    html`<g class=${tone}>
    ${hops.map(({ d }, index) => html`<path class="edge traced ${index > last && "unreached"}" d=${d} />`)}
    <g class="verdict" transform=${hops[last].middle}><circle r="11" /><text y="4.5">${mark}</text></g>
  </g>`
  );
}

/** @type {(vertex: Vertex, selected: string[], pick: (end: string) => void) => Content} */
function box({ id, icon, title, detail, ends, x, y }, selected, pick) {
  const button = ends && {
    role: "button",
    tabindex: 0,
    "aria-pressed": ends.some((end) => selected.includes(end)),
    onClick: () => pick(ends[0]),
    onKeyDown: (/** @type {KeyboardEvent} */ { key }) => (key === "Enter" || key === " ") && pick(ends[0]),
  };
  return html`<g key=${id} transform="translate(${x} ${y})" ...${button}>
    <title>${title} ${detail}</title>
    <rect ...${BOX} rx="8" />
    <use class="icon" href=${`vendor/icons.svg#${icon}`} x="11" y="14" width="18" height="18" />
    <text x="38" y="20">${shorten(title, 17)}</text><text x="38" y="36">${shorten(detail, 21)}</text>
  </g>`;
}

/** @param {Net.WhyResponse} answer */
function explanation(answer) {
  const { outcome, message, steps } = answer;
  const [title, tone] = OUTCOMES[outcome];
  return html`<div class="banner ${tone}" role="status"><strong>${title}</strong><p>${message}</p></div>
    <ol>${steps.map((step) => html`<li class=${!step.passes && "error"}>${step.message}</li>`)}</ol>
    ${remedyOf(answer)}`;
}

/** @type {(question: Record<string, string>) => Promise<(Net.WhyResponse & {ends: string[]}) | undefined>} */
async function ask({ from, to, traffic }) {
  if (!from || !to) return undefined;
  const parsed = /^(?:(icmp)|(?:(tcp|udp):)?(\d+))$/.exec(traffic.toLowerCase());
  if (!parsed) throw new Error("Traffic must be like tcp:443, udp:53 or icmp.");
  const answer = await net.call("Explanations/Why", {
    from,
    to,
    protocol: PROTOCOLS[parsed[1] ?? parsed[2] ?? "tcp"],
    port: parsed[3] ? Number(parsed[3]) : undefined,
  });
  return { ...answer, ends: [from, to] };
}

/** @type {(props: {resources: import("./graph.js").Resources}) => Content} */
function Explorer({ resources }) {
  const [question, setQuestion] = useState(/** @type {Record<string, string>} */ ({ from: "", to: "", traffic: "tcp:22" }));
  const { from, to, traffic } = question;
  const { data, error } = useLive(() => ask(question), [question]);
  const answer = !error && data;
  const graph = buildGraph(resources, [from, to]);
  const width = Math.max(...graph.vertices.map(({ x }) => x)) + BOX.width + MARGIN;
  const height = Math.max(...graph.vertices.map(({ y }) => y)) + BOX.height + MARGIN;
  /** @param {string} end */
  const pick = (end) => setQuestion(from && !to ? { from, to: end, traffic } : { from: end, to: "", traffic });
  /** @type {(name: string, label: string, hint: string) => Content} */
  const input = (name, label, hint) => html`<div class="field">
    <label for=${name}>${label}</label>
    <input id=${name} value=${question[name]} placeholder=${hint} autocomplete="off"
      onInput=${(/** @type {{target: HTMLInputElement}} */ { target }) => setQuestion({ ...question, [name]: target.value })} />
  </div>`;
  const picture = html`<div class="topology">
    <svg width=${width} height=${height} viewBox="-4 -16 ${width} ${height}" role="group" aria-label="Topology">
      ${graph.edges.map((edge) => html`<path class="edge" d=${curve(edge).d} />`)}
      ${answer && trace(findPath(graph, answer.ends), answer)}
      ${graph.vertices.map((vertex) => box(vertex, [from, to], pick))}
    </svg>
  </div>`;
  const form = html`<small>Pick two ends in the picture, or type them. No packets are sent.</small>
    <div class="fields">
      ${input("from", "From", "Port, address or host")}${input("to", "To", "Port or address")}${input("traffic", "Traffic", "")}
    </div>
    ${error && html`<p class="error" role="alert">${error.message}</p>`}
    ${answer && explanation(answer)}
    ${copyable("Equivalent command", photon("net why", [from || "FROM", to || "TO", traffic]))}`;
  return [card("Topology", picture), card("Check reachability", form)];
}

export const Topology = () =>
  showsAllProjects()
    ? projectPrompt()
    : live(
        () => listAll("Networks", "Subnets", "Ports", "Routers", "FloatingIps"),
        (resources) =>
          resources[0].length
            ? html`<${Explorer} resources=${resources} />`
            : html`<div class="card empty"><strong>No networks</strong><p>Create one on the Networks tab, or launch an instance.</p></div>`,
      );
