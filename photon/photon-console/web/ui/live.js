// Data that keeps itself up to date, and what is shown while it is missing.

import { asApiError, withSignal } from "../lib/http.js";
import { events } from "../lib/state.js";
import { html, useLayoutEffect, useState } from "../vendor/preact.js";

const INTERVAL_MS = 3000;
const INTERVAL_MS_MAX = 20_000;
const TIMEOUT_MS = 20_000;
/** Requests of a page that was left get this long. Those to a hung service would use up the browser's six connections. */
const GRACE_MS = 1000;

/**
 * Loads now, after every action, and periodically while the tab is visible. Slow loads repeat less often.
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown[]} [inputs]
 * @returns {{data?: T, error?: import("../lib/http.js").ApiError}}
 */
export function useLive(load, inputs = []) {
  const [result, setResult] = useState({});
  useLayoutEffect(() => {
    let [latest, timer] = [0, 0];
    const leaving = new AbortController();
    async function poll() {
      clearTimeout(timer);
      if (document.hidden) return;
      const [attempt, started] = [++latest, performance.now()];
      const signal = AbortSignal.any([leaving.signal, AbortSignal.timeout(TIMEOUT_MS)]);
      const outcome = await withSignal(signal, load).then(
        (data) => ({ data, error: undefined }),
        (error) => ({ error: asApiError(error) }),
      );
      if (attempt !== latest) return;
      setResult((previous) => ({ ...previous, ...outcome }));
      timer = window.setTimeout(poll, Math.min(INTERVAL_MS + 4 * (performance.now() - started), INTERVAL_MS_MAX));
    }
    poll();
    events.addEventListener("refresh", poll);
    return () => {
      latest++;
      setTimeout(() => leaving.abort(), GRACE_MS);
      clearTimeout(timer);
      events.removeEventListener("refresh", poll);
    };
  }, inputs);
  return result;
}

/** @type {(props: {load: () => Promise<any>, show: (data: any) => Content, inputs?: unknown[]}) => Content} */
function Live({ load, show, inputs }) {
  const { data, error } = useLive(load, inputs);
  if (!data && !error) return html`<p class="empty" aria-busy="true">Loading…</p>`;
  const isOutage = error?.code === "unavailable" || error?.code === "deadline_exceeded";
  const banner =
    error &&
    html`<div class="banner bad" role="alert">
    <strong>${isOutage ? "This service is unavailable" : "This cannot be shown"}</strong>
    <p>${error.message}</p>
    ${isOutage && html`<p>Retrying. ${data && "The data below may be outdated. "}Operators can run <code>photon doctor</code>.</p>`}
  </div>`;
  return html`${banner}${data && (!error || isOutage) && show(data)}`;
}

/** @type {<T>(load: () => Promise<T>, show: (data: T) => Content, inputs?: unknown[]) => Content} */
export const live = (load, show, inputs) => html`<${Live} load=${load} show=${show} inputs=${inputs} />`;
