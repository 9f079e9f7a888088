// Small pieces of markup.

import { bytes, count, date } from "../lib/format.js";
import { ALL_PROJECTS, currentProject, hasRole, href, route, state, update } from "../lib/state.js";
import { html, useState } from "../vendor/preact.js";

/** @type {(name: string) => Content} */
export const icon = (name) => html`<svg class="icon" aria-hidden="true"><use href=${`vendor/icons.svg#${name}`} /></svg>`;

/** @type {(text: string, tone: Tone, detail?: string) => Content} */
export const badge = (text, tone, detail) =>
  html`<span class="badge ${tone}" data-tone=${tone}>${text}</span>${detail && html`<small>${detail}</small>`}`;

/**
 * The worst tone among the badges in rendered content.
 * @type {(content: any) => Tone | undefined}
 */
export function toneOf(content) {
  if (!Array.isArray(content)) return content?.props && (content.props["data-tone"] ?? toneOf(content.props.children));
  const tones = content.map(toneOf);
  return /** @type {const} */ (["bad", "warn", "good", "neutral"]).find((tone) => tones.includes(tone));
}

/** @type {(text: Content, path: string, parameters?: Record<string, string>) => Content} */
export const link = (text, path, parameters) => html`<a href=${href(path, parameters)}>${text}</a>`;

/** The length of an IPv6 prefix. Shorter lines are never broken, because half an address looks like another one. */
const UNBROKEN_CHARS_MAX = 43;

/** @type {(text?: string | string[]) => Content} */
export function mono(text = "") {
  const lines = [text].flat();
  const isShort = lines.every((line) => line.length <= UNBROKEN_CHARS_MAX && !line.includes(" "));
  return text.length > 0 && html`<code class=${isShort && "unbroken"}>${lines.join("\n")}</code>`;
}

/**
 * Text that a table sorts by its numeric value.
 * @type {(value: number | string, format?: (value: number) => string) => Content}
 */
export const amount = (value, format = count) => html`<data value=${Number(value)}>${format(Number(value))}</data>`;
/** @type {(value: number | string) => Content} */
export const size = (value) => amount(value, bytes);
/** @type {(unixMs?: number | string) => Content} */
export const time = (unixMs = 0) => Number(unixMs) > 0 && amount(unixMs, date);

/** @type {(title: string, body: Content, actions?: Actions) => Content} */
export const card = (title, body, actions = []) => html`<section class="card">
  <header><h2>${title}</h2>${buttons(actions)}</header>
  <div class="body">${body}</div>
</section>`;

/** @type {(entries: Record<string, Content>) => Content} */
export const facts = (entries) => html`<dl>
  ${Object.entries(entries).map(([term, value]) => html`<div><dt>${term}</dt><dd>${value || "–"}</dd></div>`)}
</dl>`;

/** @type {(label: string, used: number | string, total: number | string, format?: (value: number) => string) => Content} */
export const meter = (
  label,
  used,
  total,
  format = count,
) => html`<div class="meter ${Number(used) > 0.9 * Number(total) ? "bad" : ""}">
  <span><b>${amount(used, format)}</b> of ${format(Number(total))}</span>
  <progress aria-label=${label} value=${used} max=${Number(total) || 1} />
</div>`;

/**
 * The actions that the user's role allows, bound to the current project. The services enforce the roles.
 * @type {(actions: Actions) => BoundAction[]}
 */
export const permitted = (actions) =>
  actions.flatMap((action) => {
    if (!action || !hasRole(action.role ?? "editor")) return [];
    const bound = { project: state.owner || currentProject(), isGlobal: state.isGlobal && !state.owner, ...action };
    return bound.isGlobal || bound.project !== ALL_PROJECTS ? bound : [];
  });

/** @type {(action: BoundAction, isPrimary?: boolean, text?: string) => Content} */
export const button = (action, isPrimary, text = action.label) => html`<button key=${action.label}
  class=${action.danger ? "danger" : isPrimary && "primary"} onClick=${() => update({ action })}>${text}</button>`;

/** @type {(actions: Actions, hasPrimary?: boolean) => Content} */
export const buttons = (actions, hasPrimary) =>
  html`<div class="buttons">${permitted(actions).map((action, index) => button(action, hasPrimary && index === 0))}</div>`;

/** The content of a page that has no view of all projects. */
export const projectPrompt = () =>
  html`<div class="card empty"><strong>Select a project</strong><p>This page shows one project at a time.</p></div>`;

/** @type {(title: string, actions?: Actions, status?: Content) => Content} */
export const heading = (title, actions = [], status = undefined) =>
  html`<div class="heading"><h1>${title}</h1>${status}${buttons(actions)}</div>`;

/** @type {(entries: [title: string, url: string, isCurrent: boolean][]) => Content} */
export const tabBar = (entries) => html`<nav class="tabs" aria-label="Tabs">
  ${entries.map(([title, url, isCurrent]) => html`<a href=${url} aria-current=${isCurrent && "page"}>${title}</a>`)}
</nav>`;

/**
 * The tabs of a detail page.
 * @type {(panels: Record<string, () => Content>) => Content}
 */
export function tabs(panels) {
  const { section, page, parameters } = route();
  const titles = Object.keys(panels);
  const current = titles.find((title) => title === parameters.tab) ?? titles[0];
  const bar = tabBar(titles.map((tab) => [tab, href(`${section}/${page}`, { id: parameters.id, tab }), tab === current]));
  return html`${bar}<div class="stack" key=${current}>${panels[current]()}</div>`;
}

/** @type {(props: {label: string, text: string}) => Content} */
function Copyable({ label, text }) {
  const [copied, setCopied] = useState("");
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text));
  return html`<figure class="copyable" aria-label=${label}>
    <figcaption>${label}</figcaption>
    <code>${text}</code>
    <button type="button" aria-label="Copy" onClick=${copy}>${copied === text ? "Copied" : icon("copy")}</button>
  </figure>`;
}

/** @type {(label: string, text: string) => Content} */
export const copyable = (label, text) => html`<${Copyable} label=${label} text=${text} />`;

/** @type {(entries: Record<string, string>) => Content} */
export const secrets = (entries) => html`<p>Copy this now. It is not shown again.</p>
  ${Object.entries(entries).map(([label, text]) => copyable(label, text))}`;

/** @type {(url: string, name?: string) => void} */
export const saveFile = (url, name = "") => Object.assign(document.createElement("a"), { href: url, download: name }).click();

/** @type {(name: string, text: string, type?: string) => void} */
export function saveText(name, text, type = "application/octet-stream") {
  const url = URL.createObjectURL(new Blob([text], { type }));
  saveFile(url, name);
  URL.revokeObjectURL(url);
}

/** @type {(file: {name: string, text: string}) => Content} */
export const saveButton = ({ name, text }) =>
  html`<p><button type="button" onClick=${() => saveText(name, text)}>Save ${name}</button></p>`;

/** @param {string[]} texts */
export const warningBanners = (texts = []) => texts.map((text) => html`<p class="banner warn">${text}</p>`);
