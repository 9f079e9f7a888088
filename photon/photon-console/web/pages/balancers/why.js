// The steps of a request, as `photon why` prints them.

import { lb } from "../../lib/api.js";
import { photon, quote } from "../../lib/command.js";
import { currentProject, showsAllProjects } from "../../lib/state.js";
import { fixActions, fixButtons } from "../../ui/fixes.js";
import { live } from "../../ui/live.js";
import { badge, card, copyable, projectPrompt } from "../../ui/widgets.js";
import { html, useState } from "../../vendor/preact.js";
import { REQUEST_FIXES } from "../fixes/balancers.js";

/** @type {Record<string, string>} */
const LAYERS = {
  LAYER_DNS: "DNS record",
  LAYER_ADDRESS: "Address",
  LAYER_LISTENER: "Listener",
  LAYER_CERTIFICATE: "Certificate",
  LAYER_ACCESS_RULE: "Access rule",
  LAYER_POOL: "Pool",
  LAYER_MEMBER: "Member",
  LAYER_SECURITY_GROUP: "Security group",
  LAYER_INSTANCE: "Instance",
  LAYER_RESPONSE: "Response",
};

/** @type {Record<string, [text: string, tone: Tone]>} */
const OUTCOMES = {
  OUTCOME_OK: ["ok", "good"],
  OUTCOME_WARNING: ["warning", "warn"],
  OUTCOME_UNKNOWN: ["unknown", "neutral"],
  OUTCOME_BROKEN: ["broken", "bad"],
};

/** @param {Lb.RequestStep} step */
const fixOf = ({ fix, action }) =>
  fix.length > 0 && (fixButtons(fixActions(REQUEST_FIXES, action)) || copyable("Fix", `photon ${fix.map(quote).join(" ")}`));

/** @param {Lb.CheckRequestResponse} answer */
function verdict({ url, cause }) {
  if (!cause) return html`<div class="banner good" role="status"><strong>Served</strong><p>${url}</p></div>`;
  const isBroken = cause.outcome === "OUTCOME_BROKEN";
  return html`<div class="banner ${isBroken ? "bad" : "warn"}" role="status">
    <strong>${isBroken ? "Not served" : "Not confirmed"}</strong><p>${cause.message}</p>${fixOf(cause)}
  </div>`;
}

/** @param {Lb.RequestStep} step */
const stepRow = (step) => html`<tr>
  <td data-title="Step"><div>${LAYERS[step.layer]}</div></td>
  <td data-title="Result"><div>${badge(...OUTCOMES[step.outcome])}</div></td>
  <td data-title="Detail"><div>${step.message}${step.outcome === "OUTCOME_WARNING" && fixOf(step)}</div></td>
</tr>`;

/** @param {Lb.CheckRequestResponse} answer */
const explanation = (answer) => html`${verdict(answer)}
  <section class="card"><div class="scroll"><table aria-label="Steps">
    <thead><tr><th scope="col">Step</th><th scope="col">Result</th><th scope="col">Detail</th></tr></thead>
    <tbody>${answer.steps.map(stepRow)}</tbody>
  </table></div></section>`;

/**
 * Each check sends a request to the application, so the page repeats it only until it is served.
 * @param {Lb.Input.CheckRequestRequest} question
 */
function checkUntilServed(question) {
  /** @type {Lb.CheckRequestResponse | undefined} */
  let answer;
  return async () => {
    if (!answer?.is_served) answer = await lb.call("Requests/CheckRequest", question);
    return answer;
  };
}

function Checker() {
  const [question, setQuestion] = useState({ url: "", from: "", address: "" });
  const [check, setCheck] = useState({ number: 0, question });
  /** @param {Event} event */
  function submit(event) {
    event.preventDefault();
    setCheck({ number: check.number + 1, question });
  }
  /** @type {(name: keyof typeof question, label: string, hint: string) => Content} */
  const input = (name, label, hint) => html`<div class="field">
    <label for="why-${name}">${label}</label>
    <input id="why-${name}" value=${question[name]} placeholder=${hint} required=${name === "url"} autocomplete="off"
      onInput=${(/** @type {{target: HTMLInputElement}} */ { target }) => setQuestion({ ...question, [name]: target.value })} />
  </div>`;
  const { url, ...flags } = question;
  const form = html`<form class="stack" onSubmit=${submit}>
    <small>A node sends the request as a GET, and repeats it until it is served.</small>
    <div class="fields">
      ${input("url", "URL", "https://shop.example/cart")}
      ${input("from", "Client address", "Default: the node's")}
      ${input("address", "Load balancer address", "Default: from DNS")}
    </div>
    <div><button class="primary" type="submit">Check</button></div>
    ${copyable("Equivalent command", photon("why", [url || "URL"], { project: currentProject(), ...flags }))}
  </form>`;
  return [
    card("Follow a request", form),
    check.number > 0 && html`<div class="stack" key=${check.number}>${live(checkUntilServed(check.question), explanation)}</div>`,
  ];
}

export const Why = () => (showsAllProjects() ? projectPrompt() : html`<${Checker} />`);
