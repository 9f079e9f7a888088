// The owners of tokens, access keys and TSIG keys, and the handover of these to their projects.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { badge, mono, warningBanners } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

/** @type {Record<string, Tone>} */
const TONES = { active: "good", suspended: "warn", handed_over: "neutral" };
export const HANDOVER_WARNING = "Secrets do not change, so a copy that the user has kept works too. This cannot be undone.";

/** @param {string} state */
const stateBadge = (state) => badge(state.replace("_", " "), TONES[state] ?? "warn");

/** @type {(credential: {owner?: Cloud.CredentialOwner}) => Content} */
export function ownerOf({ owner }) {
  if (!owner) return html`<i>no owner</i>`;
  if (owner.state === "handed_over") return html`<i>the project</i><small>from ${owner.user}</small>`;
  return [owner.user, " ", owner.state !== "active" && stateBadge(owner.state)];
}

/** @type {(subject: string, project: string, owner?: Cloud.CredentialOwner) => Action | undefined} */
export function handOver(subject, project, owner) {
  if (!owner || owner.state === "handed_over") return undefined;
  return {
    label: "Hand over",
    subject,
    role: "operator",
    isBulk: true,
    text: `It then belongs to its project, and no longer depends on ${owner.user}. ${HANDOVER_WARNING}`,
    command: () => photon("user hand-over", [owner.user, owner.credential_id], { project }),
    run: () => cloud.call("Credentials/HandOverCredentials", { user: owner.user_id, credentials: [owner.credential_id] }),
  };
}

/** @type {Table<Cloud.Credential>["columns"]} */
const COLUMNS = {
  Name: ({ name, detail }) => html`${mono(name)}<small>${detail}</small>`,
  Kind: ({ kind }) => kind,
  Project: ({ project_name, project_id }) => project_name || project_id || "the whole cloud",
};

/** @type {(user: Cloud.User, credential: Cloud.Credential) => Actions} */
function credentialActions(user, { id, kind, name, project_name, state }) {
  const subject = project_name ? `${kind} ${name} in project ${project_name}` : `${kind} ${name}`;
  return [handOver(subject, project_name, { user: user.name, user_id: user.id, credential_id: id, state })];
}

/** @param {Cloud.Credential[]} keys */
function sshKeyNotice(keys) {
  const names = keys.map(({ name, project_name }) => `${name} in project ${project_name}`).join(", ");
  return keys.length > 0 && warningBanners([`Instances accept the user's SSH keys until you remove them there: ${names}.`]);
}

/** @type {(user: Cloud.User, hasButtons: boolean) => Content} */
export const credentialTable = (user, hasButtons) =>
  live(
    () => cloud.call("Credentials/ListCredentials", { user: user.id }),
    ({ credentials, ssh_keys, warnings }) => [
      warningBanners(warnings),
      table(credentials, {
        noun: "credentials",
        heading: "Credentials",
        empty: "The user owns no tokens, access keys or TSIG keys.",
        columns: { ...COLUMNS, State: ({ state }) => stateBadge(state) },
        rowActions: hasButtons ? (row) => credentialActions(user, row) : undefined,
      }),
      sshKeyNotice(ssh_keys),
    ],
  );
