// Projects, tokens and quotas.

import { cloud, nameLookup, nameOf } from "../lib/api.js";
import { photon, unit } from "../lib/command.js";
import { requestProject, selectProject, state } from "../lib/state.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable, table } from "../ui/table.js";
import { badge, mono, secrets, time } from "../ui/widgets.js";
import { Quotas } from "./projects/quotas.js";

/** @type {Action} */
const createProject = {
  label: "Create project",
  fields: [NAME],
  command: ({ name }) => photon("project create", [name]),
  run: ({ name }) => cloud.call("Projects/CreateProject", { name }),
};

/** @type {(project: Cloud.Project) => Actions} */
const projectActions = ({ id, name: current }) => [
  {
    label: "Rename",
    subject: current,
    fields: [{ ...NAME, value: current }],
    command: ({ name }) => photon("project rename", [current, name]),
    async run({ name }) {
      await cloud.call("Projects/RenameProject", { project: id, name });
      if (state.project === current) selectProject(name);
    },
  },
  deletion(
    current,
    photon("project delete", [current]),
    async () => {
      await cloud.call("Projects/DeleteProject", { project: id });
      if (state.project === current) selectProject("default");
    },
    { text: "The project must be empty. Its tokens and roles are revoked." },
  ),
];

const Projects = () =>
  liveTable(() => cloud.list("Projects/ListProjects"), {
    noun: "projects",
    actions: [createProject],
    columns: { Name: nameOf, ID: (row) => mono(row.id), Account: (row) => mono(row.account) },
    rowActions: (row) => (row.name === "default" ? [] : projectActions(row)),
  });

/** @type {() => Action} */
const createToken = () => ({
  label: "Create token",
  fields: [
    NAME,
    { name: "role", label: "Role", options: ["viewer", "editor", "admin"] },
    {
      name: "project",
      label: "Project",
      value: requestProject(),
      required: true,
      options: cloud.names("Projects/ListProjects"),
      when: ({ role }) => role !== "admin",
    },
    { name: "days", label: "Expires in days", type: "number", hint: "Default: never.", errors: /^lifetime_s/ },
  ],
  command: ({ name, days, ...flags }) => photon("token create", [name], { ...flags, "expires-in": unit(days, "d") }),
  run: ({ name, role, project, days }) =>
    days === undefined
      ? cloud.call("Tokens/CreateToken", { name, role, project })
      : cloud.call("TokenLifetimes/CreateExpiringToken", { name, role, project, lifetime_s: days * 86_400 }),
  result: ({ token }) => secrets({ Token: token }),
});

/** @param {Cloud.TokenDetails} token */
function expiry({ expires_unix_ms }) {
  if (!Number(expires_unix_ms)) return "never";
  return Number(expires_unix_ms) <= Date.now() ? badge("expired", "bad") : time(expires_unix_ms);
}

const Tokens = () =>
  live(
    () => Promise.all([cloud.list("TokenLifetimes/ListTokenDetails"), cloud.list("Projects/ListProjects").then(nameLookup)]),
    ([rows, projectName]) =>
      table(rows, {
        noun: "tokens",
        empty: "Create a token for each program. People log in as users.",
        actions: [createToken()],
        columns: {
          Name: nameOf,
          Role: (row) => row.role,
          Project: (row) => projectName(row.project_id) || "all",
          Created: (row) => time(row.created_unix_ms),
          Expires: expiry,
          "Last used": (row) => time(row.last_used_unix_ms),
        },
        rowActions: ({ name, project_id }) => [
          deletion(
            project_id ? `${name} in project ${projectName(project_id)}` : name,
            photon("token revoke", [name]),
            () => cloud.call("Tokens/RevokeToken", { name }),
            { label: "Revoke", text: "Its sessions end within seconds. Access keys created with it remain valid." },
          ),
        ],
      }),
  );

/** @type {Section} */
export const projects = {
  title: "Projects",
  icon: "users",
  isGlobal: true,
  tabs: { list: ["Projects", Projects, "operator"], tokens: ["Tokens", Tokens, "operator"], quotas: ["Quotas", Quotas] },
};
