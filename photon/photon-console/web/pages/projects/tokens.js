// API tokens. Operators manage those of all projects, and users those of the selected one.

import { cloud, nameLookup, nameOf } from "../../lib/api.js";
import { photon, unit } from "../../lib/command.js";
import { hasRole, requestProject, spansProjects, state } from "../../lib/state.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { badge, secrets, time } from "../../ui/widgets.js";
import { handOver, ownerOf } from "../users/credentials.js";

const ROLES = /** @type {const} */ (["viewer", "editor", "admin"]);

/** @returns {Action} */
function createToken() {
  const ownProject = spansProjects() ? undefined : requestProject();
  return {
    label: "Create token",
    role: ownProject ? "viewer" : "operator",
    isGlobal: !ownProject,
    text: state.user?.id ? "The token works for as long as you keep your role." : undefined,
    fields: [
      NAME,
      { name: "role", label: "Role", options: ROLES.filter(hasRole) },
      {
        name: "project",
        label: "Project",
        value: requestProject(),
        required: true,
        options: cloud.names("Projects/ListProjects"),
        when: ({ role }) => !ownProject && role !== "admin",
      },
      { name: "days", label: "Expires in days", type: "number", hint: "Default: never.", apiNames: ["lifetime_s"] },
    ],
    command: ({ name, role, project = ownProject, days }) =>
      photon("token create", [name], { role, project, "expires-in": unit(days, "d") }),
    run: ({ name, role, project = ownProject, days }) =>
      days === undefined
        ? cloud.call("Tokens/CreateToken", { name, role, project })
        : cloud.call("TokenLifetimes/CreateExpiringToken", { name, role, project, lifetime_s: days * 86_400 }),
    result: ({ token }) => secrets({ Token: token }),
  };
}

/** @param {Cloud.TokenDetails} token */
function expiry({ expires_unix_ms }) {
  if (!Number(expires_unix_ms)) return "never";
  return Number(expires_unix_ms) <= Date.now() ? badge("expired", "bad") : time(expires_unix_ms);
}

/** @type {(token: Cloud.TokenDetails, project: string) => Actions} */
function tokenActions({ name, project_id, owner }, project) {
  const subject = project ? `${name} in project ${project}` : name;
  const memberRole = owner?.user_id === state.user?.id ? "viewer" : undefined;
  return [
    project && handOver(subject, project, owner),
    deletion(
      subject,
      photon("token revoke", [name], { project }),
      () => cloud.call("Tokens/RevokeToken", { name, project: project_id || undefined }),
      {
        label: "Revoke",
        role: owner && owner.state !== "handed_over" ? memberRole : "operator",
        text: "Its sessions end within seconds. Access keys created with it remain valid.",
      },
    ),
  ];
}

export const Tokens = () =>
  live(
    () => Promise.all([cloud.list("TokenLifetimes/ListTokenDetails"), cloud.list("Projects/ListProjects").then(nameLookup)]),
    ([rows, projectName]) =>
      table(rows, {
        noun: "tokens",
        key: ({ project_id, name }) => `${project_id}/${name}`,
        empty: "Create a token for each program. People log in as users.",
        actions: [createToken()],
        columns: {
          Name: nameOf,
          Role: (row) => row.role,
          Project: (row) => projectName(row.project_id) || "all",
          Owner: ownerOf,
          Created: (row) => time(row.created_unix_ms),
          Expires: expiry,
          "Last used": (row) => time(row.last_used_unix_ms),
        },
        rowActions: (row) => tokenActions(row, projectName(row.project_id)),
      }),
  );
