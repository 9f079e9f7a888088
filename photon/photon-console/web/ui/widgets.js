// Small pieces of markup.

import { count } from "../lib/format.js";
import { href, route, state, update } from "../lib/state.js";
import { html, useState } from "../vendor/preact.js";

/** @type {(name: string) => Content} */
export const icon = (name) => html`<svg class="icon" aria-hidden="true"><use href=${`vendor/icons.svg#${name}`} /></svg>`;

/** @type {(text: string, tone: Tone, detail?: string) => Content} */
export const badge = (text, tone, detail) =>
  html`<span class="badge ${tone}">${text}</span>${detail && html`<small>${detail}</small>`}`;

/** @type {(text: Content, path: string, parameters?: Record<string, string>) => Content} */
export const link = (text, path, parameters) => html`<a href=${href(path, parameters)}>${text}</a>`;

/** @type {(text: string | string[]) => Content} */
export const mono = (text) => text?.length > 0 && html`<code>${[text].flat().join("\n")}</code>`;

/** @type {(title: string, body: Content, actions?: Actions) => Content} */
export const card = (title, body, actions = []) => html`<section class="card">
  <header><h2>${title}</h2>${buttons(actions)}</header>
  <div class="body">${body}</div>
</section>`;

/** @type {(entries: Record<string, Content>) => Content} */
export const facts = (entries) => html`<dl>
  ${Object.entries(entries).map(([term, value]) => html`<div><dt>${term}</dt><dd>${value || "–"}</dd></div>`)}
</dl>`;

/** @type {(label: string, used: number, total: number, format?: (value: number) => string) => Content} */
export const meter = (label, used, total, format = count) => html`<div class="meter ${used > 0.9 * total ? "bad" : ""}">
  <span><b>${format(used)}</b> of ${format(total)}</span>
  <progress aria-label=${label} value=${used} max=${total || 1} />
</div>`;

/**
 * Buttons for the actions that the user's role allows. The services enforce the roles.
 * @type {(actions: Actions, hasPrimary?: boolean) => Content}
 */
export function buttons(actions, hasPrimary) {
  const roles = ["viewer", "editor", "admin"];
  const shown = actions.map((action, index) => {
    if (!action || roles.indexOf(state.user?.role ?? "") < roles.indexOf(action.role ?? "editor")) return null;
    const style = action.danger ? "danger" : hasPrimary && index === 0 ? "primary" : "";
    return html`<button key=${action.label} class=${style} onClick=${() => update({ action })}>${action.label}</button>`;
  });
  return html`<div class="buttons">${shown}</div>`;
}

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

/** @param {string[]} texts */
export const warningBanners = (texts = []) => texts.map((text) => html`<p class="banner warn">${text}</p>`);
