// Second factors, members' tokens, and what happens to a user's credentials when the user leaves.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { test } from "node:test";

import { eventually, photon, shell, User } from "./driver.js";

photon("project create shop");

/**
 * Returns the password.
 * @type {(name: string, role: string) => string}
 */
function createMember(name, role) {
  const password = photon(`user create ${name}`);
  photon(`role grant ${role} --user ${name} --project shop`);
  return password;
}

/**
 * The code of RFC 6238, `steps` periods from now.
 * @type {(secret: string, steps?: number) => string}
 */
function codeOf(secret, steps = 0) {
  const key = Buffer.from(shell(`base32 -d <<< ${secret} | base64`), "base64");
  const counter = Buffer.alloc(8);
  counter.writeUInt32BE(Math.floor(Date.now() / 30_000) + steps, 4);
  const digest = createHmac("sha1", key).update(counter).digest();
  const number = digest.readUInt32BE(digest[19] & 0xf) & 0x7fffffff;
  return `${number % 1e6}`.padStart(6, "0");
}

/** @type {(user: User, label: string) => Promise<string>} */
const copy = ({ page }, label) => page.getByLabel(label).locator("code").innerText();

/** @type {(user: User, code: string) => Promise<void>} */
async function enterCode({ page }, code) {
  await page.getByLabel("One-time code").fill(code);
  await page.keyboard.press("Enter");
}

test("a user sets up a second factor, logs in with both kinds of code, and turns it off", async () => {
  const password = createMember("tina", "viewer");
  const user = await User.withPassword("tina", password);
  await user.go("Account");
  await user.open("Set up second factor", { Password: password });
  await user.submit();
  const secret = await copy(user, "Setup key");
  await user.audit("totp-setup");
  await enterCode(user, codeOf(secret));
  const codes = (await copy(user, "Recovery codes")).split("\n");
  await user.audit("recovery-codes");
  await user.button("Close").click();
  await user.seesBadge("on", "good");
  await user.audit("account");

  const second = await User.withPassword("tina", password);
  await enterCode(second, "wrong");
  await second.page.locator("#notice .bad").waitFor();
  await second.audit("login-code");
  assert.equal(await second.sessionId(), "");
  await enterCode(second, codeOf(secret, 1));
  await second.button("Log out").waitFor();

  const third = await User.withPassword("tina", password);
  await enterCode(third, codes[0]);
  await third.go("Account");
  await third.sees(new RegExp(`^${codes.length - 1}$`));
  await third.act("Turn off second factor", { "One-time code": codes[1] });
  await third.seesBadge("off", "neutral");
});

test("a required second factor is set up at the login, and an operator resets it", async () => {
  const password = createMember("rita", "viewer");
  const admin = await User.admin();
  await admin.go("Users", "rita");
  await admin.act("Require second factor");
  await admin.seesBadge("not set up", "warn");

  const user = await User.withPassword("rita", password);
  const secret = await copy(user, "Setup key");
  await user.audit("login-setup");
  await enterCode(user, codeOf(secret));
  const codes = await copy(user, "Recovery codes");
  assert.equal(`${await user.download(() => user.button("Save recovery-codes.txt").click())}`, `${codes}\n`);
  await user.button("Continue").click();
  await user.sees("Project shop");

  await admin.act("Reset second factor");
  await user.sees("Your session has ended");
  await admin.act("Make second factor optional");
  await admin.seesBadge("off", "neutral");
  await admin.go("Users");
  await admin.act("Require second factor");
  await admin.row(/rita.*not set up/).waitFor();
  await admin.act("Make second factor optional");
  await admin.row(/rita.*off/).waitFor();
});

test("a viewer creates and revokes a viewer's token, and sees the members", async () => {
  const user = await User.withPassword("vera", createMember("vera", "viewer"));
  await user.go("Projects", "Tokens");
  await user.open("Create token");
  assert.equal(await user.dialog.getByRole("heading").innerText(), "Create token in project shop");
  assert.deepEqual(await user.dialog.locator("option").allInnerTexts(), ["viewer"]);
  await user.button("Cancel").click();
  await user.act("Create token", { Name: "monitor" });
  await user.remove("monitor", "Revoke");
  assert.match(user.lastCommand, /--project shop/);
  await user.follow("Members");
  await user.row(/vera.*viewer/).waitFor();
  await user.audit("members");
});

test("disabling a user lists and suspends the credentials, and a handover keeps them", async () => {
  photon("token create deploy --project shop --role viewer");
  const user = await User.withPassword("ed", createMember("ed", "editor"));
  await user.go("Projects", "Tokens");
  const [token] = await user.act("Create token", { Name: "ci", Role: "editor" });
  await user.row(/^\s*ci.*shop\s*ed/).waitFor();
  await user.row(/deploy.*no owner/).waitFor();
  assert.equal(await user.row("deploy").getByRole("button").count(), 0);
  await user.go("Storage", "Access keys");
  await user.act("Create access key", { Comment: "<b>uploads" });
  await user.go("DNS");
  await user.act("Create zone", { Name: "shop.test" });
  assert.match(user.lastCommand, /--project shop/);
  await user.go("DNS", "shop.test.", "Transfers");
  await user.act("Create TSIG key", { Name: "certbot", "Allow dynamic": true });
  await user.go("Instances", "SSH keys");
  await user.act("Import key", { Name: "laptop", "Public key": shell("ssh-keygen -qt ed25519 -N '' -f laptop; cat laptop.pub") });
  const program = await User.withToken(token);

  const admin = await User.admin();
  await admin.go("Users", "ed");
  await admin.open("Disable");
  for (const text of [/^ci$/, "<b>uploads", "certbot", "laptop in project shop"]) await admin.dialog.getByText(text).waitFor();
  await admin.dialog.getByRole("button", { name: "Kind" }).click();
  await admin.audit("disable-user");
  assert.equal(await admin.page.locator(".task").count(), 0, "sorting has submitted the form");
  await admin.submit();
  await eventually(async () => assert.equal(await admin.dialog.locator(".badge", { hasText: "suspended" }).count(), 3));
  await admin.audit("suspended-credentials");
  await admin.button("Close").click();
  await program.sees("Your session has ended");
  await admin.act("Hand over", {}, "token");
  await User.withToken(token);
  await admin.audit("user-credentials");

  await admin.go("Projects", "Tokens");
  await admin.row(/ci.*the project.*from ed/).waitFor();
  await admin.audit("token-owners");
  // The zone's project counts, not the selected one.
  await admin.go("DNS", "shop.test.", "Transfers");
  await admin.row(/certbot.*ed suspended/).waitFor();
  await admin.audit("tsig-keys");
  await admin.open("Delete", {}, "certbot");
  assert.match(await admin.dialog.innerText(), /in project shop[^]*--project shop/);
  await admin.button("Cancel").click();
  await admin.selectProject("shop");
  await admin.go("Storage", "Access keys");
  await admin.row(/uploads.*ed suspended/).waitFor();
  await admin.audit("access-keys");

  await admin.go("Users", "ed");
  await admin.act("Enable");
  await admin.seesBadge("active", "good");
  await admin.act("Disable", { "Hand the credentials": true });
  await admin.go("Storage", "Access keys");
  await admin.row(/uploads.*the project/).waitFor();
});
