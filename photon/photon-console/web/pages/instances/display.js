// An instance's serial console and screen. Their libraries load on first use.

import { vm } from "../../lib/api.js";
import { sessionId } from "../../lib/http.js";
import { requestProject, state } from "../../lib/state.js";
import { html, useEffect, useRef, useState } from "../../vendor/preact.js";

const HISTORY_BYTES = 64 * 1024;
/** The first message of a console repeats this much output: `SCROLLBACK_BYTES` of PlasmaVMC. */
const REPLAY_BYTES = 2048;
const INPUT_BYTES_MAX = 4096;

/** @typedef {{host: HTMLElement, instance: string, signal: AbortSignal, report: (status: string) => void}} Connection */

/** @type {(connection: Connection, screen: boolean) => WebSocket} */
function connect({ instance, signal, report }, screen) {
  signal.throwIfAborted();
  const query = new URLSearchParams({ project: requestProject(), instance, screen: `${screen}` });
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/terminal?${query}`, ["photon", sessionId()]);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("open", () => report("Connected"));
  socket.addEventListener("close", ({ reason }) => report(`Disconnected${reason && `: ${reason}`}`));
  signal.addEventListener("abort", () => socket.close());
  return socket;
}

/**
 * The length of the longest end of `earlier` that `later` starts with.
 * @type {(earlier: Uint8Array, later: Uint8Array) => number}
 */
function overlap(earlier, later) {
  let length = Math.min(earlier.length, later.length);
  while (length > 0 && !earlier.subarray(-length).every((byte, index) => byte === later[index])) length--;
  return length;
}

/** @param {Connection} connection */
async function openSerial(connection) {
  const { host, instance, signal, report } = connection;
  const { Terminal, FitAddon } = await import("../../vendor/xterm.js");
  signal.throwIfAborted();
  // Links that the guest prints do nothing.
  const terminal = new Terminal({ fontSize: 13, fontFamily: "monospace", scrollback: 5000, linkHandler: { activate() {} } });
  const fit = new FitAddon();
  const resizing = new ResizeObserver(() => fit.fit());
  terminal.loadAddon(fit);
  terminal.open(host);
  resizing.observe(host);
  signal.addEventListener("abort", () => {
    resizing.disconnect();
    terminal.dispose();
  });

  const follows = state.user?.role === "viewer";
  if (follows) report("Read-only");
  let history = new Uint8Array();
  /** @param {Vm.ReadConsoleResponse} response */
  function showHistory({ data }) {
    const output = Uint8Array.from(atob(data), (character) => character.charCodeAt(0));
    terminal.write(output);
    history = Uint8Array.from([...history, ...output].slice(-REPLAY_BYTES));
  }
  await vm.stream("Consoles/ReadConsole", { instance, last_bytes: HISTORY_BYTES, follows }, showHistory, signal);
  if (follows) return;
  // The terminal's answers to queries in the history must not reach the guest.
  await new Promise((resolve) => terminal.write("", () => resolve(undefined)));
  const socket = connect(connection, false);
  socket.addEventListener("message", ({ data }) => {
    const output = new Uint8Array(data);
    terminal.write(output.subarray(overlap(history, output)));
    history = new Uint8Array();
  });
  terminal.onData((text) => {
    const input = new TextEncoder().encode(text);
    for (let at = 0; at < input.length && socket.readyState === WebSocket.OPEN; at += INPUT_BYTES_MAX) {
      socket.send(input.subarray(at, at + INPUT_BYTES_MAX));
    }
  });
  terminal.focus();
}

/** @param {Connection} connection */
async function openScreen(connection) {
  const { default: RFB } = await import("../../vendor/novnc.js");
  const client = new RFB(connection.host, connect(connection, true));
  client.scaleViewport = true;
  client.background = "black";
  client.addEventListener("connect", () => client.focus());
  return client;
}

/** @type {(props: {instance: Vm.Instance, isScreen?: boolean}) => Content} */
export function Display({ instance, isScreen }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const [status, setStatus] = useState("");
  const [attempt, setAttempt] = useState(0);
  const [client, setClient] = useState(/** @type {{sendCtrlAltDel(): void} | void} */ (undefined));
  useEffect(() => {
    if (!host.current) return;
    const closing = new AbortController();
    /** @param {string} text */
    const report = (text) => closing.signal.aborted || setStatus(text);
    report("Connecting…");
    const opening = (isScreen ? openScreen : openSerial)({
      host: host.current,
      instance: instance.id,
      signal: closing.signal,
      report,
    });
    opening.then(setClient, (error) => report(`Disconnected: ${error.message}`));
    return () => closing.abort();
  }, [attempt, instance.state, instance.machine]);

  /** @param {KeyboardEvent} event */
  function releaseFocus(event) {
    if (event.key !== "Escape" || !event.shiftKey) return;
    event.stopPropagation();
    host.current?.parentElement?.querySelector("button")?.focus();
  }
  return html`<section class="card">
    <header>
      <span role="status">${status}</span><small>Shift+Esc releases the keyboard.</small>
      <div class="buttons">
        <button onClick=${() => setAttempt(attempt + 1)}>Reconnect</button>
        ${client && html`<button onClick=${() => client.sendCtrlAltDel()}>Send Ctrl+Alt+Del</button>`}
        <button onClick=${() => host.current?.requestFullscreen()}>Full screen</button>
      </div>
    </header>
    <div class="display" ref=${host} onKeyDownCapture=${releaseFocus} />
  </section>`;
}
