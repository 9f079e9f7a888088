// Projects and their members.

import { cloud, nameOf } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { requestProject, selectProject, showsAllProjects, state } from "../lib/state.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { liveTable } from "../ui/table.js";
import { badge, mono, projectPrompt } from "../ui/widgets.js";
import { Quotas } from "./projects/quotas.js";
import { Tokens } from "./projects/tokens.js";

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

function Members() {
  if (showsAllProjects()) return projectPrompt();
  return liveTable(() => cloud.list("Members/ListMembers", { project: requestProject() }), {
    noun: "members",
    heading: `Members of project ${state.project}`,
    key: ({ user, role }) => `${user} ${role?.group}`,
    empty: "An operator grants roles on the Users page.",
    columns: {
      User: ({ user, is_disabled }) => [user, " ", is_disabled && badge("disabled", "bad")],
      Role: ({ role }) => role?.role,
      "From group": ({ role }) => role?.group,
    },
  });
}

/** @type {Section} */
export const projects = {
  title: "Projects",
  icon: "users",
  isGlobal: true,
  tabs: {
    list: ["Projects", Projects, "operator"],
    tokens: ["Tokens", Tokens, "user"],
    members: ["Members", Members, "user"],
    quotas: ["Quotas", Quotas],
  },
};
