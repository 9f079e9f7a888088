// The OIDC provider, and the roles of its groups.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { deletion } from "../../ui/dialog.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { card, facts, mono } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { redirectUri } from "../login.js";
import { describeRole, roleColumns, roleFields, roleKey } from "./roles.js";

/** Where `photon login --oidc` listens by default. */
const CLI_REDIRECT_URI = "http://127.0.0.1:7281/";

/** @type {(current: Cloud.OidcSettings) => Action} */
const setProvider = (current) => ({
  label: "Set provider",
  fields: [
    { name: "issuer", label: "Issuer", required: true, value: current.issuer, hint: "Such as https://id.example.org." },
    { name: "client_id", label: "Client ID", required: true, value: current.client_id },
    {
      name: "client_secret",
      label: "Client secret",
      type: "password",
      hint: current.has_client_secret ? "Empty: keep the stored one, unless the issuer or client ID changes." : "",
    },
    {
      name: "scopes",
      label: "Scopes",
      value: current.scopes.join(","),
      hint: "Default: profile, email, and groups if the provider has it.",
      advanced: true,
    },
    { name: "name_claim", label: "Name claim", value: current.name_claim, hint: "Default: email.", advanced: true },
    {
      name: "groups_claim",
      label: "Groups claim",
      value: current.groups_claim,
      hint: "Default: groups. A path such as realm_access.roles works too.",
      advanced: true,
    },
    {
      name: "ca_pem",
      label: "CA certificate",
      type: "textarea",
      value: current.ca_pem,
      hint: "PEM. Default: the voters' trust stores.",
      advanced: true,
    },
  ],
  command: (values) =>
    photon("oidc set", [], {
      issuer: values.issuer,
      "client-id": values.client_id,
      "client-secret-file": values.client_secret && "secret.txt",
      scopes: values.scopes,
      "name-claim": values.name_claim,
      "groups-claim": values.groups_claim,
      ca: values.ca_pem && "ca.pem",
    }),
  run: ({ issuer, client_id, client_secret, scopes = "", name_claim, groups_claim, ca_pem }) =>
    cloud.call("SingleSignOn/SetProvider", {
      issuer,
      client_id,
      client_secret,
      scopes: [scopes],
      name_claim,
      groups_claim,
      ca_pem,
    }),
});

/** @param {string} issuer */
const removeProvider = (issuer) =>
  deletion(issuer, photon("oidc delete"), () => cloud.call("SingleSignOn/RemoveProvider", {}), {
    label: "Remove",
    text: "The sessions of its users end. The users and the roles of groups are kept.",
  });

/** @type {() => Action} */
const grantGroupRole = () => ({
  label: "Grant role",
  fields: [{ name: "group", label: "Group", required: true, hint: "Exactly as in the provider's claim." }, ...roleFields()],
  command: ({ group, role, project }) => photon("role grant", [role], { group, project }),
  run: ({ group, role, project }) => cloud.call("SingleSignOn/GrantGroupRole", { group, role, project }),
});

/** @type {(grant: Cloud.RoleGrant) => Action} */
const revokeGroupRole = (grant) =>
  deletion(
    `${describeRole(grant)} from group ${grant.group}`,
    photon("role revoke", [grant.role], { group: grant.group, project: grant.project_name }),
    () => cloud.call("SingleSignOn/RevokeGroupRole", { group: grant.group, role: grant.role, project: grant.project_id }),
    { label: "Revoke", text: "This takes effect in open sessions within seconds." },
  );

/** @param {Cloud.OidcSettings} settings */
function providerFacts({ issuer, client_id, has_client_secret, scopes, name_claim, groups_claim }) {
  const registration = { "Redirect URIs to register": mono([redirectUri(), CLI_REDIRECT_URI]) };
  if (!issuer) return facts({ Issuer: "none", ...registration });
  return facts({
    Issuer: issuer,
    "Client ID": client_id,
    "Client secret": has_client_secret ? "stored" : "none",
    Scopes: scopes.join(", "),
    "Name claim": name_claim,
    "Groups claim": groups_claim,
    ...registration,
  });
}

export const SingleSignOn = () =>
  live(
    () => cloud.call("SingleSignOn/GetProvider", {}),
    (settings) => html`
      ${card("OpenID Connect provider", providerFacts(settings), [setProvider(settings), settings.issuer && removeProvider(settings.issuer)])}
      ${table(settings.group_roles, {
        noun: "group roles",
        heading: "Roles of groups",
        empty: "A person's first login needs an invitation, or a group that has a role.",
        key: roleKey,
        actions: [grantGroupRole()],
        columns: { Group: (row) => row.group, ...roleColumns },
        rowActions: (row) => [revokeGroupRole(row)],
      })}`,
  );
