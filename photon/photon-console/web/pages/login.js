// The login page, and both halves of a login through the OIDC provider.

import { adoptSession, callLogins, createSession, logIn } from "../lib/http.js";
import { state, update } from "../lib/state.js";
import { html, useEffect, useState } from "../vendor/preact.js";
import { CodeForm, logInWithPassword, showFailure } from "./login/code.js";

export const brand = () => html`<div class="brand"><img src="logo.svg" alt="" />PhotonCloud</div>`;

/** It must be registered at the provider. */
export const redirectUri = () => `${location.origin}/`;

/** The ticket stays in this tab, so an answer that another browser has obtained is useless here. */
async function startOidcLogin() {
  try {
    const { url, ticket } = await callLogins("GetOidcRedirect", { redirect_uri: redirectUri() });
    sessionStorage.setItem("oidc", JSON.stringify({ ticket, hash: location.hash }));
    location.assign(url);
  } catch (error) {
    showFailure(error);
  }
}

/** Handles the provider's redirect, if this page load is one, and returns to the page that was asked for. */
export async function finishOidcLogin() {
  const { state: loginState, code, error, error_description } = Object.fromEntries(new URLSearchParams(location.search));
  if (!code && !error) return;
  const { ticket, hash } = JSON.parse(sessionStorage.getItem("oidc") ?? "{}");
  sessionStorage.removeItem("oidc");
  history.replaceState(null, "", `/${hash || "#/"}`);
  if (!ticket) state.notice = "This login was not started in this tab. Start it again.";
  else if (error) state.notice = `The provider has refused the login: ${error_description ?? error}`;
  else await adoptSession(createSession("LogInWithOidc", { ticket, state: loginState, code }).then(({ token }) => token));
}

/** @typedef {Event & {target: HTMLFormElement}} SubmitEvent */

export function Login() {
  const [issuer, setIssuer] = useState("");
  const [challenge, setChallenge] = useState(/** @type {import("./login/code.js").Challenge | undefined} */ (undefined));
  useEffect(() => {
    // Without a voter, only the form for tokens works.
    callLogins("GetLoginMethods", {}).then(
      ({ oidc_issuer }) => setIssuer(oidc_issuer),
      () => setIssuer(""),
    );
  }, []);
  /** @param {SubmitEvent} event */
  function submitPassword(event) {
    event.preventDefault();
    update({ notice: "" });
    logInWithPassword(event.target.user.value, event.target.password.value).then(setChallenge, showFailure);
  }
  /** @param {SubmitEvent} event */
  function submitToken(event) {
    event.preventDefault();
    logIn({ token: event.target.token.value });
  }
  const methods = html`
    ${issuer && html`<button class="primary" title=${issuer} onClick=${startOidcLogin}>Log in with single sign-on</button>`}
    <form onSubmit=${submitPassword}>
      <div class="field">
        <label for="user">Name</label>
        <input id="user" required autofocus autocomplete="username" autocapitalize="off" spellcheck=${false} />
      </div>
      <div class="field">
        <label for="password">Password</label>
        <input id="password" type="password" required autocomplete="current-password" />
      </div>
      <button class=${!issuer && "primary"}>Log in</button>
    </form>
    <form onSubmit=${submitToken}>
      <div class="field">
        <label for="token">Token</label>
        <input id="token" type="password" required autocomplete="off" aria-describedby="token-note" />
        <small id="token-note">Or run <code>photon console</code> for a login link.</small>
      </div>
      <button>Use token</button>
    </form>`;
  return html`<main class="login"><div class="card stack">
    ${brand()}
    <h1>Log in</h1>
    <div id="notice" role="alert">${state.notice && html`<p class="banner bad">${state.notice}</p>`}</div>
    ${challenge ? html`<${CodeForm} challenge=${challenge} cancel=${() => setChallenge(undefined)} />` : methods}
  </div></main>`;
}
