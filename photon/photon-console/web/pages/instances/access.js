// The ways to log in to an instance.

import { base64, nameOf, net, vm } from "../../lib/api.js";
import { photon, quote } from "../../lib/command.js";
import { useLive } from "../../ui/live.js";
import { card, copyable, link, saveButton } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { remedyOf } from "../fixes/network.js";
import { PROTOCOLS } from "../networks/resources.js";

/** How an instance lists a key that is not one of the project's key pairs. */
const LAUNCH_KEY = "(launch)";

/**
 * Browsers rename a download whose name is taken or has special characters, and the commands would then miss it.
 * @type {(id: string) => string}
 */
export const keyFileName = (id) => `instance-${id.slice(-8)}.key`;

/** @type {(instance: Vm.Instance) => string} */
function keyFileCommand(instance) {
  const identity = keyFileName(instance.id);
  return `chmod 600 ${quote(identity)}\n${photon("vm ssh", [nameOf(instance)], { identity })}`;
}

/** @type {RowAction<Vm.Instance>} */
const setPassword = (instance) => ({
  label: "Set password",
  subject: nameOf(instance),
  text: "For logins on the Console and Screen tabs. This needs a Linux guest that runs the QEMU guest agent.",
  fields: [
    { name: "user", label: "User", value: "root", required: true },
    { name: "password", label: "Password", type: "password", required: true },
  ],
  command: () => `${photon("vm exec", [nameOf(instance)], { stdin: true })} -- chpasswd <<< USER:PASSWORD`,
  async run({ user, password }) {
    const input = await base64(`${user}:${password}\n`);
    const request = { project: instance.project_id, instance: instance.id, words: ["chpasswd"], input };
    const { exit_code, error_output } = await vm.call("Consoles/RunProgram", request);
    if (exit_code) throw new Error(atob(error_output) || `chpasswd exited with status ${exit_code}.`);
  },
});

/** @type {(props: {port: string}) => Content} */
function SshBlocker({ port }) {
  const { data } = useLive(
    () => net.call("Explanations/Why", { from: "host", to: port, protocol: PROTOCOLS.tcp, port: 22 }),
    [port],
  );
  if (data?.outcome !== "OUTCOME_STOPPED") return undefined;
  return html`<div class="banner warn"><strong>SSH is blocked</strong><p>${data.steps.at(-1)?.message}</p>${remedyOf(data)}</div>`;
}

/** @type {(instance: Vm.Instance) => Content} */
const sshBlocker = ({ state, interfaces }) =>
  state === "STATE_RUNNING" && interfaces.length > 0 && html`<${SshBlocker} port=${interfaces[0].port_id} />`;

/** @type {(instance: Vm.Instance) => Content} */
function sshInstructions(instance) {
  if (!instance.interfaces.length) return html`<p>The instance has no network. Log in with a password on its Console tab.</p>`;
  if (!instance.key_pairs.length) return html`<p>The instance has no SSH key. Log in with a password on its Console tab.</p>`;
  return [
    sshBlocker(instance),
    html`<div class="columns">
      ${copyable("With your own SSH key", photon("vm ssh", [nameOf(instance)]))}
      ${instance.key_pairs.includes(LAUNCH_KEY) && copyable("With a key that the console saved at the launch", keyFileCommand(instance))}
    </div>`,
  ];
}

/** @type {(instance: Vm.Instance) => Content} */
export const loginCard = (instance) =>
  card("Log in", sshInstructions(instance), [instance.state === "STATE_RUNNING" && setPassword(instance)]);

/** @type {(instance: Vm.Instance, privateKey: string) => Content} */
const newKeyInstructions = (instance, privateKey) => [
  html`<p>Its private SSH key is in your downloads. The cloud keeps no copy.</p>`,
  saveButton({ name: keyFileName(instance.id), text: privateKey }),
  sshBlocker(instance),
  copyable("Log in from the key's directory", keyFileCommand(instance)),
  html`<small>This works wherever <a href="/manual/guides/users.html" target="_blank">photon is logged in</a>.</small>`,
];

/** @type {(launched: {instance: Vm.Instance, privateKey?: string}) => Content} */
export const launchResult = ({ instance, privateKey }) => [
  html`<p>Instance ${link(nameOf(instance), "instances/instance", { id: instance.id })} was created.</p>`,
  privateKey ? newKeyInstructions(instance, privateKey) : sshInstructions(instance),
  html`<p>${link("Open its console", "instances/instance", { id: instance.id, tab: "Console" })}</p>`,
];
