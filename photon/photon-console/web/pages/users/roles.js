// What the pages of users and of groups share about roles.

import { cloud } from "../../lib/api.js";
import { requestProject } from "../../lib/state.js";

/** @type {(grant: Cloud.RoleGrant) => string} */
export const describeRole = ({ role, project_name }) => (project_name ? `${role} of ${project_name}` : role);

/** @type {(grant: Cloud.RoleGrant) => string} */
export const roleKey = ({ group, project_id }) => `${project_id}/${group}`;

/** @type {Table<Cloud.RoleGrant>["columns"]} */
export const roleColumns = { Role: (row) => row.role, Project: (row) => row.project_name || "all" };

/** @type {() => Field[]} */
export const roleFields = () => [
  {
    name: "role",
    label: "Role",
    options: ["viewer", "editor", "operator"],
    hint: "An operator controls the whole cloud: all projects, users, tokens and nodes.",
  },
  {
    name: "project",
    label: "Project",
    value: requestProject(),
    required: true,
    options: cloud.names("Projects/ListProjects"),
    when: ({ role }) => role !== "operator",
  },
];
