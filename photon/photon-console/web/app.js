// The entry point: login, navigation, and the frame around the pages.

import { cloud, net, storage, vm } from "./lib/api.js";
import { loadSession, logIn, logOut, sessionId } from "./lib/http.js";
import { events, href, isOperator, refresh, route, selectProject, state } from "./lib/state.js";
import { balancers } from "./pages/balancers.js";
import { zones } from "./pages/dns.js";
import { instances } from "./pages/instances.js";
import { networks } from "./pages/networks.js";
import { overview } from "./pages/overview.js";
import { projects } from "./pages/projects.js";
import { objectStorage } from "./pages/storage.js";
import { Dialog } from "./ui/dialog.js";
import { useLive } from "./ui/live.js";
import { taskList } from "./ui/tasks.js";
import { heading, icon, link, tabBar } from "./ui/widgets.js";
import { html, render, useErrorBoundary, useState } from "./vendor/preact.js";

/** @type {Record<string, Section>} */
const SECTIONS = { overview, instances, networks, balancers, storage: objectStorage, dns: zones, projects };

const brand = () => html`<div class="brand"><img src="logo.svg" alt="" />PhotonCloud</div>`;

function Login() {
  /** @param {Event & {target: HTMLFormElement}} event */
  function submit(event) {
    event.preventDefault();
    logIn({ token: event.target.token.value });
  }
  return html`<main class="login"><form class="card" onSubmit=${submit}>
    ${brand()}
    <h1>Log in</h1>
    <p>Run <code>photon console</code> for a login link, or paste a token.</p>
    <div class="field">
      <label for="token">Token</label>
      <input id="token" type="password" required autofocus autocomplete="current-password" aria-describedby="notice" />
      <small id="notice" class="error" role="alert">${state.notice}</small>
    </div>
    <button class="primary">Log in</button>
  </form></main>`;
}

function ProjectPicker() {
  const { data, error } = useLive(cloud.names("Projects/ListProjects"));
  /** @param {{target: HTMLInputElement}} event */
  function change({ target }) {
    const { section, parameters } = route();
    if (parameters.id) location.hash = href(section);
    selectProject(target.value.trim() || "default");
  }
  const common = { id: "project", value: state.project, onChange: change };
  const options = [...new Set(["default", ...(data ?? []), state.project])].map(
    (name) => html`<option key=${name}>${name}</option>`,
  );
  // Only operators' tokens may list projects; other admins type the name.
  return html`<label for="project">Project</label>
    ${error && !data ? html`<input id="project" defaultValue=${state.project} onChange=${change} />` : html`<select ...${common}>${options}</select>`}`;
}

function OwnProject() {
  const rpc = "Projects/GetProject";
  const { data } = useLive(() =>
    net
      .call(rpc)
      .catch(() => vm.call(rpc))
      .catch(async () => (await storage.call(rpc)).project),
  );
  return html`<span>Project <b>${data?.name}</b></span>`;
}

function toggleTheme() {
  localStorage.setItem("theme", document.documentElement.dataset.theme === "dark" ? "light" : "dark");
  draw();
}

/** @type {(props: {id: string}) => Content} */
function SectionPage({ id }) {
  const [crash] = useErrorBoundary(reportError);
  if (crash) return html`<p class="banner bad" role="alert">This page failed: ${crash.message}</p>`;
  const { title, tabs, details = {} } = SECTIONS[id];
  const { page, parameters } = route();
  if (Object.hasOwn(details, page)) {
    return html`<div>${link(`← ${title}`, id)}</div><${details[page]} id=${parameters.id} prefix=${parameters.prefix} />`;
  }
  const visible = Object.keys(tabs).filter((name) => isOperator() || !tabs[name][2]);
  const current = visible.includes(page) ? page : visible[0];
  return html`${heading(title)}
    ${visible.length > 1 && tabBar(visible.map((name) => [tabs[name][0], href(`${id}/${name}`), name === current]))}
    <${tabs[current][1]} key=${current} />`;
}

function Frame() {
  const [isMenuOpen, setMenuOpen] = useState(false);
  const visible = Object.keys(SECTIONS).filter((name) => isOperator() || !SECTIONS[name].operatorsOnly);
  const { section, parameters } = route();
  const id = visible.includes(section) ? section : visible[0];
  document.title = `${SECTIONS[id].title} · PhotonCloud`;
  /** @param {string} name */
  const entry = (name) => html`<a href=${href(name)} aria-current=${name === id && "page"} onClick=${() => setMenuOpen(false)}>
    ${icon(SECTIONS[name].icon)}${SECTIONS[name].title}
  </a>`;
  return html`<div class="frame">
    <header class="topbar">
      <button class="unseen" onClick=${() => document.querySelector("main")?.focus()}>Skip to content</button>
      <button class="menu" aria-label="Menu" aria-expanded=${isMenuOpen} onClick=${() => setMenuOpen(!isMenuOpen)}>${icon("menu")}</button>
      <${isOperator() ? ProjectPicker : OwnProject} />
      <span class="user"><b>${state.user?.name}</b> · ${state.user?.role}</span>
      <button aria-label="Switch theme" title="Switch theme" onClick=${toggleTheme}>${icon("sun-moon")}</button>
      <button aria-label="Log out" title="Log out" onClick=${logOut}>${icon("log-out")}</button>
    </header>
    <nav class="sidebar ${isMenuOpen && "open"}" aria-label="Sections">${brand()}${visible.map(entry)}</nav>
    <main class="stack" tabindex="-1"><${SectionPage} key=${[state.project, id, parameters.id].join()} id=${id} /></main>
    ${taskList()}
    ${state.action && html`<${Dialog} key=${state.action} action=${state.action} />`}
  </div>`;
}

function draw() {
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? preferred;
  const page = state.user ? html`<${Frame} key=${state.user.name} />` : html`<${Login} />`;
  render(page, /** @type {HTMLElement} */ (document.getElementById("app")));
}

async function navigate() {
  const { section, parameters } = route();
  if (section === "login") {
    history.replaceState(null, "", href(""));
    await logIn({ code: parameters.code ?? "" });
  }
  if (!state.user && sessionId()) await loadSession();
  state.action = undefined;
  draw();
  scrollTo(0, 0);
}

events.addEventListener("change", draw);
addEventListener("hashchange", navigate);
addEventListener("storage", ({ key }) => key === "session" && loadSession());
// Uploads and backups end with the tab.
addEventListener(
  "beforeunload",
  (event) => state.tasks.some((task) => task.state === "running" && task.cancel) && event.preventDefault(),
);
document.addEventListener("visibilitychange", refresh);
navigate();
