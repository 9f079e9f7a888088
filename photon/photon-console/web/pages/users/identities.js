// Invitations, and the links between users and their identities at the OIDC provider.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";

/** @type {Action} */
export const inviteUser = {
  label: "Invite user",
  text: "The first person who logs in through single sign-on with this verified address becomes the user. No mail is sent.",
  fields: [{ name: "email", label: "Email address", required: true }],
  command: ({ email }) => photon("user invite", [email]),
  run: ({ email }) => cloud.call("Identities/InviteUser", { email }),
};

/** @type {RowAction<Cloud.User>} */
export const linkUser = ({ id, name }) => ({
  label: "Link identity",
  subject: name,
  text: "Single sign-on replaces the user's password or earlier identity. The user keeps the name, own roles and credentials.",
  fields: [
    {
      name: "method",
      label: "Identify by",
      options: Object.entries({
        email: "The address of a later login",
        subject: "The provider's subject",
        duplicate: "A duplicate user",
      }),
    },
    {
      name: "email",
      label: "Email address",
      hint: "Default: the user's known address.",
      when: ({ method }) => method === "email",
    },
    { name: "subject", label: "Subject", required: true, when: ({ method }) => method === "subject" },
    {
      name: "duplicate",
      label: "Duplicate",
      required: true,
      blank: "Select one",
      hint: "A second user of the same person. It is deleted.",
      options: cloud.names("Users/ListUsers", (other) => other.issuer && other.id !== id),
      when: ({ method }) => method === "duplicate",
    },
  ],
  command: ({ email, subject, duplicate }) => photon("user link", [name], { email, subject, duplicate }),
  run: ({ email, subject, duplicate }) => cloud.call("Identities/LinkUser", { user: id, email, subject, duplicate }),
});

/** @type {RowAction<Cloud.User>} */
export const unlinkUser = ({ id, name }) => ({
  label: "Unlink identity",
  subject: name,
  danger: true,
  text: "This removes the user's identity and invitation. A user who had an identity then needs a new password.",
  command: () => photon("user unlink", [name]),
  run: () => cloud.call("Identities/UnlinkUser", { user: id }),
});
