// The steps of a login after a correct password: the one-time code, and the setup of a required second factor.

import { adoptSession, asApiError, createSession } from "../../lib/http.js";
import { update } from "../../lib/state.js";
import { html, useLayoutEffect, useRef, useState } from "../../vendor/preact.js";
import { recoveryCodes, totpSetup } from "../users/totp.js";

/** @typedef {{user: string, password: string, setup?: Cloud.TotpSecret}} Challenge It stays in this tab's memory. */

/**
 * Logs in, or returns a challenge if the password is correct but not enough.
 * @type {(user: string, password: string) => Promise<Challenge | undefined>}
 */
export async function logInWithPassword(user, password) {
  try {
    const { token } = await createSession("LogIn", { user, password });
    await adoptSession(token);
    return undefined;
  } catch (error) {
    const { message, detail } = asApiError(error);
    // A voter of an earlier release sends no reason.
    if (detail.reason === "code_required" || message.startsWith("code required")) return { user, password };
    if (detail.reason !== "setup_required" && !message.startsWith("setup required")) throw error;
    const { totp_secret, totp_uri } = await createSession("LogIn", { user, password, begins_totp: true });
    return { user, password, setup: { secret: totp_secret, uri: totp_uri } };
  }
}

/** @param {unknown} error */
export const showFailure = (error) => update({ notice: asApiError(error).message });

/** @type {(props: {challenge: Challenge, cancel: () => void}) => Content} */
export function CodeForm({ challenge: { user, password, setup }, cancel }) {
  const [session, setSession] = useState(/** @type {Values | undefined} */ (undefined));
  const [isPending, setPending] = useState(false);
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  useLayoutEffect(() => input.current?.focus(), []);

  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    // A code is accepted once, so a second click would count as a failed login.
    if (isPending) return;
    setPending(true);
    update({ notice: "" });
    try {
      const created = await createSession("LogIn", { user, password, code: input.current?.value.trim() });
      if (created.recovery_codes.length) setSession(created);
      else await adoptSession(created.token);
    } catch (error) {
      showFailure(error);
      input.current?.select();
    }
    setPending(false);
  }

  if (session) {
    return html`${recoveryCodes(session.recovery_codes)}
      <button class="primary" onClick=${() => adoptSession(session.token)}>Continue</button>`;
  }
  return html`<form onSubmit=${submit}>
    ${setup && [html`<strong>Your account needs a second factor</strong>`, totpSetup(setup)]}
    <div class="field">
      <label for="code">One-time code</label>
      <input id="code" ref=${input} required autocomplete="one-time-code" autocapitalize="off" aria-describedby="code-note" />
      <small id="code-note">From your authenticator app${setup ? "" : ", or a recovery code"}.</small>
    </div>
    <button class="primary" aria-disabled=${isPending}>Log in</button>
    <button type="button" onClick=${cancel}>Cancel</button>
  </form>`;
}
