// The entry point: login, navigation, and the frame around the pages.

import { loadSession, logIn, logOut, sessionId } from "./lib/http.js";
import { adoptProject, loadOwnProject, loadProjects } from "./lib/session.js";
import {
  ALL_PROJECTS,
  events,
  href,
  isAmong,
  membershipOf,
  refresh,
  route,
  selectProject,
  spansProjects,
  state,
} from "./lib/state.js";
import { account } from "./pages/account.js";
import { auditLog } from "./pages/audit.js";
import { cloudBackups } from "./pages/backups.js";
import { balancers } from "./pages/balancers.js";
import { databases } from "./pages/databases.js";
import { zones } from "./pages/dns.js";
import { instances } from "./pages/instances.js";
import { brand, finishOidcLogin, Login } from "./pages/login.js";
import { networks } from "./pages/networks.js";
import { overview } from "./pages/overview.js";
import { projects } from "./pages/projects.js";
import { search } from "./pages/search.js";
import { objectStorage } from "./pages/storage.js";
import { users } from "./pages/users.js";
import { Dialog, Question } from "./ui/dialog.js";
import { fileBanner, fileOf, useProjectFiles } from "./ui/files.js";
import { useLive } from "./ui/live.js";
import { taskList } from "./ui/tasks.js";
import { heading, icon, link, tabBar } from "./ui/widgets.js";
import { html, render, useErrorBoundary, useState } from "./vendor/preact.js";

/** @type {Record<string, Section>} */
const SECTIONS = {
  overview,
  instances,
  networks,
  balancers,
  storage: objectStorage,
  databases,
  dns: zones,
  backups: cloudBackups,
  projects,
  users,
  audit: auditLog,
  search,
  account,
};

/**
 * The page of the manual for each section. Others link to the console's own page.
 * @type {Record<string, string>}
 */
const MANUAL_PAGES = {
  overview: "/manual/operations/problems.html",
  instances: "/manual/guides/plasmavmc.html",
  networks: "/manual/guides/prismnet.html",
  balancers: "/manual/guides/fiberlb.html",
  storage: "/manual/guides/lightningstor.html",
  databases: "/manual/guides/flaredb.html",
  dns: "/manual/guides/dns.html",
  audit: "/manual/operations/audit.html",
  backups: "/manual/operations/backup.html",
  projects: "/manual/guides/projects.html",
  users: "/manual/guides/users.html",
  account: "/manual/guides/users.html",
};

/** @param {string} section */
const manualLink = (section) =>
  html`<a href=${MANUAL_PAGES[section] ?? "/manual/guides/console.html"} target="_blank">${icon("book-open")}Manual</a>`;

function ProjectPicker() {
  const { data, error } = useLive(loadProjects);
  /** @param {{target: HTMLInputElement}} event */
  const change = ({ target }) => selectProject(target.value.trim() || "default");
  const names = new Set(["default", ...(data ?? []), state.project]);
  names.delete(ALL_PROJECTS);
  const select = html`<select id="project" value=${state.project} onChange=${change}>
    <option value=${ALL_PROJECTS}>All projects</option>
    ${[...names].map((name) => html`<option key=${name}>${name}</option>`)}
  </select>`;
  const input = html`<input id="project" key=${state.project} defaultValue=${state.project} onChange=${change}
    title="A project's name, or * for all" />`;
  const hasNoList = !data && (error || !state.user?.isOperator);
  return html`<label for="project">Project</label>${hasNoList ? input : select}`;
}

function OwnProject() {
  useLive(loadOwnProject);
  return html`<span>Project <b>${state.project}</b></span>`;
}

function MembershipPicker() {
  /** @param {{target: HTMLInputElement}} event */
  const change = ({ target }) => selectProject(target.value);
  const names = new Set([...(state.user?.memberships ?? []).map(({ name }) => name), state.project]);
  return html`<label for="project">Project</label><select id="project" value=${state.project} onChange=${change}>
    ${[...names].map((name) => html`<option key=${name}>${name}</option>`)}
  </select>`;
}

/** Links to the account, and follows changes of the user's roles. */
function UserLink() {
  useLive(loadSession);
  const hasRole = spansProjects() || membershipOf(state.project);
  const role = spansProjects() ? "operator" : state.user?.role;
  return html`<span class="user">${link(html`<b>${state.user?.name}</b>`, "account")}${hasRole && ` · ${role}`}</span>`;
}

function SearchForm() {
  /** @param {Event & {target: HTMLFormElement}} event */
  function submit(event) {
    event.preventDefault();
    location.hash = href("search", { for: event.target.text.value.trim() });
  }
  return html`<form role="search" onSubmit=${submit}>
    <input id="text" aria-label="Find a resource" placeholder="Find a resource" required autocomplete="off" />
  </form>`;
}

function toggleTheme() {
  localStorage.setItem("theme", document.documentElement.dataset.theme === "dark" ? "light" : "dark");
  draw();
}

/**
 * A member must not mistake the resources of the own project for those of a link's.
 * @param {string} project
 */
function foreignProject(project) {
  if (!state.projectNames.size) return html`<p class="empty" aria-busy="true">Loading…</p>`;
  return html`<div class="banner warn" role="alert">
    <strong>This link is for project ${project}</strong>
    <p>Your token is for project ${link(state.project, route().section)}.</p>
  </div>`;
}

const missingRole = () => html`<div class="banner warn" role="alert">
  <strong>${state.project ? `You have no role in project ${state.project}` : "You have no role yet"}</strong>
  <p>Ask an operator for one${state.user?.memberships?.length ? ", or select another project" : ""}.</p>
</div>`;

/** @type {(props: {id: string}) => Content} */
function SectionPage({ id }) {
  useProjectFiles();
  const [crash] = useErrorBoundary(reportError);
  if (crash) return html`<p class="banner bad" role="alert">This page failed: ${crash.message}</p>`;
  const { title, tabs, details = {} } = SECTIONS[id];
  const { page, parameters } = route();
  if (state.user?.memberships && !membershipOf(state.project) && id !== "account") return missingRole();
  if ((parameters.project ?? "") !== state.project) return foreignProject(parameters.project);
  if (Object.hasOwn(details, page)) {
    return html`<div>${link(`← ${title}`, id)}</div>${fileBanner(fileOf(parameters.id))}<${details[page]} id=${parameters.id} prefix=${parameters.prefix} />`;
  }
  const visible = Object.keys(tabs).filter((name) => isAmong(tabs[name][2]));
  const current = visible.includes(page) ? page : visible[0];
  return html`${heading(title)}
    ${visible.length > 1 && tabBar(visible.map((name) => [tabs[name][0], href(`${id}/${name}`), name === current]))}
    <${tabs[current][1]} key=${current} />`;
}

function Frame() {
  const [isMenuOpen, setMenuOpen] = useState(false);
  const allowed = Object.keys(SECTIONS).filter(
    (name) => isAmong(SECTIONS[name].audience) && (name !== "account" || state.user?.id),
  );
  const visible = allowed.filter((name) => !SECTIONS[name].isHidden);
  const { section, parameters } = route();
  const id = allowed.includes(section) ? section : allowed[0];
  state.isGlobal = Boolean(SECTIONS[id].isGlobal);
  state.owner = "";
  document.title = `${SECTIONS[id].title} · ${state.project === ALL_PROJECTS ? "All projects" : state.project} · PhotonCloud`;
  /** @param {string} name */
  const entry = (name) => html`<a href=${href(name)} aria-current=${name === id && "page"} onClick=${() => setMenuOpen(false)}>
    ${icon(SECTIONS[name].icon)}${SECTIONS[name].title}
  </a>`;
  return html`<div class="frame">
    <header class="topbar">
      <button class="unseen" onClick=${() => document.querySelector("main")?.focus()}>Skip to content</button>
      <button class="menu" aria-label="Menu" aria-expanded=${isMenuOpen} onClick=${() => setMenuOpen(!isMenuOpen)}>${icon("menu")}</button>
      <${spansProjects() ? ProjectPicker : state.user?.memberships ? MembershipPicker : OwnProject} />
      <${SearchForm} />
      ${state.user?.id ? html`<${UserLink} />` : html`<span class="user"><b>${state.user?.name}</b> · ${state.user?.role}</span>`}
      <button aria-label="Switch theme" title="Switch theme" onClick=${toggleTheme}>${icon("sun-moon")}</button>
      <button aria-label="Log out" title="Log out" onClick=${logOut}>${icon("log-out")}</button>
    </header>
    <nav class="sidebar ${isMenuOpen && "open"}" aria-label="Sections">${brand()}${visible.map(entry)}${manualLink(id)}</nav>
    <main class="stack" tabindex="-1"><${SectionPage} key=${[state.project, id, parameters.id].join()} id=${id} /></main>
    ${taskList()}
    ${state.action && html`<${Dialog} key=${state.action} action=${state.action} />`}
    ${state.question && html`<${Question} key=${state.question} ...${state.question} />`}
  </div>`;
}

function draw() {
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? preferred;
  if (state.user) adoptProject();
  const page = state.user ? html`<${Frame} key=${state.user.name} />` : html`<${Login} />`;
  render(page, /** @type {HTMLElement} */ (document.getElementById("app")));
}

async function navigate() {
  await finishOidcLogin();
  const { section, parameters } = route();
  if (section === "login") {
    history.replaceState(null, "", "#/");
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
