// Users and their roles.

import { cloud, nameOf } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { liveTable, table } from "../ui/table.js";
import { badge, card, facts, heading, link, mono, secrets, time } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { SingleSignOn } from "./users/oidc.js";
import { describeRole, roleColumns, roleFields, roleKey } from "./users/roles.js";
import { sessionTable } from "./users/sessions.js";

const REMAINING_ACCESS = "Tokens, access keys and SSH keys that the user has created remain valid.";

/** @type {Action} */
const createUser = {
  label: "Create user",
  text: "The user gets a random password. Users of single sign-on are created by their first login.",
  fields: [{ ...NAME, hint: "An email address, for example." }],
  command: ({ name }) => photon("user create", [name]),
  run: ({ name }) => cloud.call("Users/CreateUser", { name }),
  result: ({ password }) => secrets({ Password: password }),
};

/** @type {(user: Cloud.User) => Action} */
const grantRole = ({ id, name }) => ({
  label: "Grant role",
  subject: name,
  fields: roleFields(),
  command: ({ role, project }) => photon("role grant", [role], { user: name, project }),
  run: ({ role, project }) => cloud.call("Users/GrantRole", { user: id, role, project }),
});

/** @type {(user: Cloud.User) => Action} */
const switchAccess = ({ id, name, is_disabled }) =>
  is_disabled
    ? {
        label: "Enable",
        subject: name,
        command: () => photon("user enable", [name]),
        run: () => cloud.call("Users/EnableUser", { user: id }),
      }
    : deletion(name, photon("user disable", [name]), () => cloud.call("Users/DisableUser", { user: id }), {
        label: "Disable",
        text: `The user's sessions end within seconds. ${REMAINING_ACCESS}`,
      });

/** @type {(user: Cloud.User) => Action} */
const resetPassword = ({ id, name }) => ({
  label: "Reset password",
  subject: name,
  text: "The user gets a new random password, and the user's sessions end.",
  command: () => photon("user reset-password", [name]),
  run: () => cloud.call("Users/ResetPassword", { user: id }),
  result: ({ password }) => secrets({ Password: password }),
});

/** @type {(user: Cloud.User) => Action} */
const deleteUser = ({ id, name, issuer }) =>
  deletion(name, photon("user delete", [name]), () => cloud.call("Users/DeleteUser", { user: id }), {
    text: `${issuer ? "The next login creates the user again. To prevent that, disable the user." : "This cannot be undone."} ${REMAINING_ACCESS}`,
    next: "users",
  });

/** @param {Cloud.User} user */
const stateBadge = ({ is_disabled }) => (is_disabled ? badge("disabled", "bad") : badge("enabled", "good"));

const Users = () =>
  liveTable(() => cloud.list("Users/ListUsers"), {
    noun: "users",
    empty: "Create a user for each person, or set up single sign-on.",
    actions: [createUser],
    columns: {
      Name: (row) => link(nameOf(row), "users/user", { id: row.id }),
      State: stateBadge,
      Login: (row) => (row.issuer ? "single sign-on" : "password"),
      Roles: (row) => row.roles.map(describeRole).join(", "),
      "Last login": (row) => time(row.last_login_unix_ms),
    },
    rowActions: (row) => [grantRole(row), switchAccess(row)],
  });

/** @type {(user: Cloud.User, grant: Cloud.RoleGrant) => Action} */
const revokeRole = ({ id, name }, grant) =>
  deletion(
    `${describeRole(grant)} from ${name}`,
    photon("role revoke", [grant.role], { user: name, project: grant.project_name }),
    () => cloud.call("Users/RevokeRole", { user: id, role: grant.role, project: grant.project_id }),
    { label: "Revoke", text: "This takes effect in open sessions within seconds." },
  );

/** @param {Cloud.User} user */
const userDetails = (user) => html`
  ${heading(user.name, [switchAccess(user), !user.issuer && resetPassword(user), deleteUser(user)], stateBadge(user))}
  ${card(
    "Identity",
    facts({
      Login: user.issuer || "password",
      ...(user.issuer && { Subject: mono(user.subject) }),
      Created: time(user.created_unix_ms),
      "Last login": time(user.last_login_unix_ms),
      ID: mono(user.id),
    }),
  )}
  ${table(user.roles, {
    noun: "roles",
    heading: "Roles",
    empty: "Without a role, the user can do nothing.",
    key: roleKey,
    actions: [grantRole(user)],
    columns: { ...roleColumns, "From group": (row) => row.group },
    rowActions: (row) => [!row.group && revokeRole(user, row)],
  })}
  ${sessionTable(user.id)}`;

/** @type {Page} */
const UserPage = ({ id }) => live(() => cloud.call("Users/GetUser", { user: id }), userDetails);

/** @type {Section} */
export const users = {
  title: "Users",
  icon: "user-cog",
  audience: "operator",
  isGlobal: true,
  tabs: { list: ["Users", Users], sessions: ["Sessions", () => sessionTable()], oidc: ["Single sign-on", SingleSignOn] },
  details: { user: UserPage },
};
