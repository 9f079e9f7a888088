// Second factors: setting one up, and an operator's control of them.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { live } from "../../ui/live.js";
import { qrCode } from "../../ui/qr.js";
import { badge, card, copyable, facts, saveButton } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";

/** @type {Field} */
const CODE = { name: "code", label: "One-time code", required: true };

/** @type {(totp: Cloud.TotpSecret) => Content} */
export const totpSetup = ({ secret, uri }) => [
  html`<p>Scan this with an authenticator app, or enter the setup key there. Then enter the code that the app shows.</p>`,
  qrCode("QR code for the authenticator", uri),
  copyable("Setup key", secret),
];

/** @type {(codes: string[]) => Content} */
export const recoveryCodes = (codes) => [
  html`<p>Keep these codes safe. Each replaces your authenticator for one login. They are not shown again.</p>`,
  copyable("Recovery codes", codes.join("\n")),
  saveButton({ name: "recovery-codes.txt", text: `${codes.join("\n")}\n` }),
];

/** @type {(totp: Cloud.TotpSecret) => Action} */
const confirmTotp = (totp) => ({
  label: "Confirm second factor",
  details: totpSetup(totp),
  fields: [{ ...CODE, hint: "Your other sessions end." }],
  command: beginTotp.command,
  run: ({ code }) => cloud.call("SecondFactors/ConfirmTotp", { code }),
  result: ({ recovery_codes }) => recoveryCodes(recovery_codes),
});

/** @type {Action} */
const beginTotp = {
  label: "Set up second factor",
  role: "viewer",
  text: "Logins then also need a code from an authenticator app.",
  fields: [{ name: "password", label: "Password", type: "password", required: true }],
  command: () => photon("user totp enable"),
  run: ({ password }) => cloud.call("SecondFactors/BeginTotp", { password }),
  nextStep: confirmTotp,
};

/** @type {Action} */
const removeTotp = {
  label: "Turn off second factor",
  role: "viewer",
  danger: true,
  text: "If a second factor is required, your next login sets up a new one.",
  fields: [{ ...CODE, hint: "Or a recovery code." }],
  command: () => photon("user totp disable"),
  run: ({ code }) => cloud.call("SecondFactors/RemoveTotp", { code }),
};

/**
 * Without a user, it changes the rule for all users with a password.
 * @type {(is_required: boolean, user?: Cloud.User) => Action}
 */
export const requireTotp = (is_required, user) => ({
  label: is_required ? "Require second factor" : "Make second factor optional",
  subject: user?.name ?? "all users with a password",
  text: is_required
    ? "A user who has none is logged out, and sets one up at the next login."
    : "Existing second factors stay on.",
  command: () => photon("user totp require", [user?.name], { all: !user, off: !is_required }),
  run: () => cloud.call("SecondFactors/RequireTotp", { user: user?.id, all_users: !user, is_required }),
});

/** @type {RowAction<Cloud.User>} */
const resetTotp = ({ id, name }) => ({
  label: "Reset second factor",
  subject: name,
  danger: true,
  text: "For a lost authenticator. The user's second factor and recovery codes are deleted, and the user's sessions end.",
  command: () => photon("user totp reset", [name]),
  run: () => cloud.call("SecondFactors/ResetTotp", { user: id }),
});

/** A voter of an earlier release has no second factors. */
export const loadFactors = () =>
  cloud.call("SecondFactors/ListSecondFactors", {}).catch((error) => {
    if (error.code !== "unimplemented") throw error;
    return { second_factors: [], is_required_of_all: false };
  });

/** @type {(factors: Cloud.ListSecondFactorsResponse, user: Cloud.User) => Cloud.SecondFactor | undefined} */
const factorOf = ({ second_factors }, { id }) => second_factors.find(({ user_id }) => user_id === id);

/** @type {(factors: Cloud.ListSecondFactorsResponse, user: Cloud.User) => Content} */
export function factorState(factors, user) {
  const factor = factorOf(factors, user);
  if (factor?.is_enabled)
    return factor.recovery_codes_left ? badge("on", "good") : badge("on", "warn", "No recovery code is left.");
  return factor?.is_required || factors.is_required_of_all ? badge("not set up", "warn") : badge("off", "neutral");
}

/** @type {(user: Cloud.User, actions: (factor?: Cloud.SecondFactor) => Actions) => Content} */
const factorCard = (user, actions) =>
  live(loadFactors, (factors) => {
    const factor = factorOf(factors, user);
    const ownRule = factor?.is_required ? "yes" : "no";
    const summary = facts({
      State: factorState(factors, user),
      Required: factors.is_required_of_all ? "of all users" : ownRule,
      "Recovery codes left": factor?.is_enabled && `${factor.recovery_codes_left}`,
    });
    return card("Second factor", summary, actions(factor));
  });

/** @param {Cloud.User} user */
export const ownFactorCard = (user) => factorCard(user, (factor) => [factor?.is_enabled ? removeTotp : beginTotp]);

/** @param {Cloud.User} user */
export const managedFactorCard = (user) =>
  factorCard(user, (factor) => [requireTotp(!factor?.is_required, user), factor?.is_enabled && resetTotp(user)]);
