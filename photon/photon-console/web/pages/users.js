// Users and their roles.

import { cloud, nameOf } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { deletion } from "../ui/dialog.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { badge, card, facts, heading, link, mono, secrets, time } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { credentialTable, HANDOVER_WARNING } from "./users/credentials.js";
import { inviteUser, linkUser, unlinkUser } from "./users/identities.js";
import { SingleSignOn } from "./users/oidc.js";
import { describeRole, roleColumns, roleFields, roleKey } from "./users/roles.js";
import { sessionTable } from "./users/sessions.js";
import { factorState, loadFactors, managedFactorCard, requireTotp } from "./users/totp.js";

/** @type {Action} */
const createUser = {
  label: "Create user",
  text: "The user gets a random password. For single sign-on, invite the person instead.",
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
const enableUser = ({ id, name }) => ({
  label: "Enable",
  subject: name,
  text: "The user can log in again, and the user's suspended credentials work again.",
  command: () => photon("user enable", [name]),
  run: () => cloud.call("Users/EnableUser", { user: id }),
});

/** @type {(user: Cloud.User) => Action} */
const disableUser = (user) => ({
  label: "Disable",
  subject: user.name,
  danger: true,
  isBulk: true,
  text: "Within seconds, the user's sessions end and these credentials are suspended.",
  details: credentialTable(user, false),
  fields: [
    {
      name: "handsOver",
      label: "Hand the credentials to their projects instead",
      type: "checkbox",
      hint: `Join tokens and admin tokens are still suspended. ${HANDOVER_WARNING}`,
    },
  ],
  command: ({ handsOver }) => photon("user disable", [user.name], { "hand-over": handsOver }),
  async run({ handsOver }) {
    // The handover comes first, so that programs see no interruption. Its failure must not leave the user enabled.
    try {
      if (handsOver) await cloud.call("Credentials/HandOverCredentials", { user: user.id, all: true });
    } finally {
      await cloud.call("Users/DisableUser", { user: user.id });
    }
  },
  result: () => [
    html`<p>The user is disabled. Hand over any credential that a project still needs.</p>`,
    credentialTable(user, true),
  ],
});

/** @type {(user: Cloud.User) => Action} */
const switchAccess = (user) => (user.is_disabled ? enableUser(user) : disableUser(user));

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
function deleteUser(user) {
  const { id, name, issuer } = user;
  return deletion(name, photon("user delete", [name]), () => cloud.call("Users/DeleteUser", { user: id }), {
    text: `${issuer ? "The next login creates the user again. To prevent that, disable the user." : "This cannot be undone."} These credentials stop working.`,
    details: credentialTable(user, false),
    next: "users",
  });
}

/** @param {Cloud.User} user */
const stateBadge = ({ is_disabled }) => (is_disabled ? badge("disabled", "bad") : badge("enabled", "good"));

/** @param {Cloud.User} user */
function loginMethod({ name, issuer, invited_email }) {
  if (invited_email) return badge("invited", "neutral", invited_email === name ? "" : invited_email);
  return issuer ? "single sign-on" : "password";
}

/** @type {(loaded: [Cloud.User[], Cloud.ListSecondFactorsResponse]) => Content} */
const userTable = ([rows, factors]) =>
  table(rows, {
    noun: "users",
    empty: "Create a user for each person, or set up single sign-on.",
    actions: [createUser, inviteUser, requireTotp(!factors.is_required_of_all)],
    columns: {
      Name: (row) => link(nameOf(row), "users/user", { id: row.id }),
      State: stateBadge,
      Login: loginMethod,
      TOTP: (row) => !row.issuer && factorState(factors, row),
      Roles: (row) => row.roles.map(describeRole).join(", "),
      "Last login": (row) => time(row.last_login_unix_ms),
    },
    rowActions: (row) => [grantRole(row), switchAccess(row)],
  });

const Users = () => live(() => Promise.all([cloud.list("Users/ListUsers"), loadFactors()]), userTable);

/** @type {(user: Cloud.User, grant: Cloud.RoleGrant) => Action} */
const revokeRole = ({ id, name }, grant) =>
  deletion(
    `${describeRole(grant)} from ${name}`,
    photon("role revoke", [grant.role], { user: name, project: grant.project_name }),
    () => cloud.call("Users/RevokeRole", { user: id, role: grant.role, project: grant.project_id }),
    {
      label: "Revoke",
      text: "This takes effect in open sessions within seconds, and suspends the user's credentials that need the role.",
    },
  );

/** @param {Cloud.User} user */
const userDetails = (user) => html`
  ${heading(user.name, [switchAccess(user), !user.issuer && resetPassword(user), deleteUser(user)], stateBadge(user))}
  ${card(
    "Identity",
    facts({
      Login: loginMethod(user),
      ...(user.issuer && { Issuer: user.issuer, Subject: mono(user.subject) }),
      Created: time(user.created_unix_ms),
      "Last login": time(user.last_login_unix_ms),
      ID: mono(user.id),
    }),
    [linkUser(user), (user.issuer || user.invited_email) && unlinkUser(user)],
  )}
  ${!user.issuer && managedFactorCard(user)}
  ${table(user.roles, {
    noun: "roles",
    heading: "Roles",
    empty: "Without a role, the user can do nothing.",
    key: roleKey,
    actions: [grantRole(user)],
    columns: { ...roleColumns, "From group": (row) => row.group },
    rowActions: (row) => [!row.group && revokeRole(user, row)],
  })}
  ${credentialTable(user, true)}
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
