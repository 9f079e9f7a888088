// The user's own roles, password, second factor and sessions.

import { cloud } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { ApiError } from "../lib/http.js";
import { live } from "../ui/live.js";
import { card, facts, mono } from "../ui/widgets.js";
import { describeRole } from "./users/roles.js";
import { sessionTable } from "./users/sessions.js";
import { ownFactorCard } from "./users/totp.js";

/** @type {Action} */
const changePassword = {
  label: "Change password",
  role: "viewer",
  text: "Your other sessions end.",
  fields: [
    { name: "current_password", label: "Current password", type: "password", required: true },
    { name: "new_password", label: "New password", type: "password", required: true, hint: "At least 12 characters." },
    { name: "repeated", label: "Repeat it", type: "password", required: true },
  ],
  command: () => photon("user change-password"),
  async run({ current_password, new_password, repeated }) {
    if (repeated !== new_password) throw new ApiError({ message: "The two passwords differ.", field: "repeated" });
    await cloud.call("UserSessions/ChangePassword", { current_password, new_password });
  },
};

/** @param {Cloud.User} user */
function accountDetails(user) {
  const { id, name, issuer, roles } = user;
  const summary = facts({ Login: issuer || "password", Roles: roles.map(describeRole).join(", "), ID: mono(id) });
  return [card(name, summary, [!issuer && changePassword]), !issuer && ownFactorCard(user), sessionTable(id)];
}

const Account = () => live(() => cloud.call("UserSessions/GetCurrentUser", {}), accountDetails);

/** @type {Section} */
export const account = { title: "Account", icon: "user", isGlobal: true, tabs: { list: ["Account", Account] } };
