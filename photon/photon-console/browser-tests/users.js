// Logins with a password and through a real OIDC provider, roles in several projects, and their end.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { after, test } from "node:test";

import { eventually, file, json, origin, photon, shell, User } from "./driver.js";
import { CLIENT, ISSUER, startProvider } from "./provider.js";

const accounts = {
  1001: { email: "Ada@example.org", email_verified: true, groups: ["developers", "support", "choir"] },
  1002: { email: "eve@example.org", groups: ["choir"] },
  1003: { preferred_username: "admin", groups: ["support"] },
  1004: { email: "grace@example.org", email_verified: true, groups: [] },
  1005: { email: "linus@example.org", groups: [] },
};
const provider = await startProvider(accounts);
after(provider.close);

/** @type {(user: User, account: string) => Promise<void>} */
async function continueAs({ page }, account) {
  await page.getByLabel("Account").fill(account);
  await page.getByRole("button", { name: "Continue" }).click();
}

/** @type {(account: string, url?: string) => Promise<User>} */
async function throughProvider(account, url = origin) {
  const user = await User.visit(url);
  await user.button("Log in with single sign-on").click();
  await continueAs(user, account);
  return user;
}

/** @param {string} words */
const names = (words) => json(words).map((/** @type {Values} */ row) => row.name);

test("an operator is added in the console, and sets up single sign-on", async () => {
  const admin = await User.admin();
  await admin.go("Users");
  const [password] = await admin.act("Create user", { Name: "olga@example.org" });
  await admin.act("Grant role", { Role: "operator" }, "olga");

  const olga = await User.withPassword("olga@example.org", `${password}x`);
  await olga.sees("the name or password is wrong");
  await olga.page.getByLabel("Password").fill(password);
  await olga.page.keyboard.press("Enter");
  await olga.go("Projects");
  for (const Name of ["shop", "blog", "vault"]) await olga.act("Create project", { Name });
  await olga.follow("Tokens");
  const [token] = await olga.act("Create token", { Name: "ci", Project: "shop", "Expires in days": 30 });
  await User.withToken(token);
  await eventually(async () => assert.equal(await olga.row("ci").locator("data").count(), 3));
  await olga.audit("tokens");

  await olga.go("Users", "Single sign-on");
  await olga.open("Set provider", { Issuer: ISSUER, "Client ID": CLIENT.id });
  await olga.dialog.locator("[type=submit]").click();
  await olga.dialog.getByText(/UnknownIssuer/).waitFor();
  await olga.button("Cancel").click();
  const settings = { Issuer: ISSUER, "Client ID": CLIENT.id };
  await olga.act("Set provider", { ...settings, "Client secret": CLIENT.secret, "CA certificate": provider.caPem });
  await olga.sees("stored");
  // The later logins show that the secret is kept.
  await olga.act("Set provider");
  await olga.act("Grant role", { Group: "developers", Role: "editor", Project: "shop" });
  await olga.act("Grant role", { Group: "developers", Role: "editor", Project: "blog" });
  await olga.act("Grant role", { Group: "support", Role: "viewer", Project: "default" });
  await olga.sees("support");
  await olga.audit("single-sign-on");
  const stored = await olga.request("POST", "/api/photon.cloud.v1.SingleSignOn/GetProvider", {});
  assert.doesNotMatch(await stored.text(), /client's secret/);
  for (const section of ["Overview", "Backups", "Users"]) await olga.visitTabs(section);

  await olga.go("Account");
  const changed = " two spaces count ";
  await olga.act("Change password", { "Current password": password, "New password": changed, "Repeat it": changed });
  await olga.sees("this session");
  await olga.audit("account");
  const second = await User.withPassword("OLGA@example.org", changed);
  await second.button("Log out").waitFor();
  await olga.act("End", {}, /^(?![^]*this session)/);
  await second.sees("Your session has ended");
  await second.audit("login");

  const authorization = `Bearer ${await olga.sessionId()}`;
  await olga.button("Log out").click();
  await olga.button("Log in").waitFor();
  await eventually(async () => assert.equal((await olga.request("GET", "/session", undefined, { authorization })).status(), 401));
});

test("a user of the provider works in two projects in two tabs, until disabled", async () => {
  const shop = await throughProvider("1001", `${origin}/#/storage?project=shop`);
  await shop.sees("No buckets");
  assert.equal(shop.page.url(), `${origin}/#/storage?project=shop`);
  const blog = await shop.openTab(`${origin}/#/storage?project=blog`);
  for (const [project, tab] of Object.entries({ shop, blog })) {
    await tab.page.bringToFront();
    await tab.act("Create bucket", { Name: `${project}-files` });
    assert.match(tab.lastCommand, new RegExp(`--project ${project}`));
    await tab.follow(`${project}-files`);
    await tab.act("Upload", { Files: file("index.html", project) });
    await tab.page.reload();
    assert.equal(`${await tab.download(() => tab.follow("index.html"))}`, project);
    await tab.go("Networks", "Networks");
    await tab.act("Create network", { Name: `${project}-net`, Subnets: "10.1.0.0/24" });
    await tab.go("DNS");
    await tab.act("Create zone", { Name: `${project}.test` });
  }
  for (const project of ["shop", "blog"]) {
    assert.deepEqual(names(`storage bucket list --project ${project}`), [`${project}-files`]);
    assert.deepEqual(names(`net list --project ${project}`), [`${project}-net`]);
    assert.deepEqual(names(`dns zone list --project ${project}`), [`${project}.test.`]);
  }

  const sections = await blog.sections();
  assert.ok(!sections.includes("Users"));
  for (const section of sections.filter((name) => name !== "Manual")) await blog.visitTabs(section);
  assert.deepEqual(await blog.page.locator("#project option").allInnerTexts(), ["blog", "default", "shop"]);
  await blog.go("Storage");
  await blog.selectProject("default");
  await blog.sees("No buckets");
  assert.equal(await blog.button("Create bucket").count(), 0);
  await blog.page.goto(`${origin}/#/storage?project=vault`);
  await blog.sees("You have no role in project vault");
  const session = await blog.sessionId();
  for (const [project, status] of Object.entries({ vault: 403, default: 403, blog: 200 })) {
    const headers = { authorization: `Bearer ${session}.${project}` };
    const request = { spec: { name: "direct" } };
    assert.equal(
      (await blog.request("POST", "/api/photon.prismnet.v1.Networks/CreateNetwork", request, headers)).status(),
      status,
    );
  }
  assert.equal((await blog.request("POST", "/api/photon.cloud.v1.Users/ListUsers", {})).status(), 403);

  const admin = await User.admin();
  await admin.go("Users", "ada@example.org");
  await admin.act("Grant role", { Role: "viewer", Project: "vault" });
  await blog.sees("No buckets");
  await admin.audit("user");
  await admin.remove("vault", "Revoke");
  await blog.sees("You have no role in project vault");
  await admin.act("Disable");
  for (const tab of [shop, blog]) await tab.sees("Your session has ended");
  assert.equal((await blog.request("GET", "/session", undefined, { authorization: `Bearer ${session}.shop` })).status(), 401);
  await shop.button("Log in with single sign-on").click();
  await shop.sees("ada@example.org is disabled");
  await admin.go("Users");
  await admin.sees("disabled");
  await admin.audit("users");
  await admin.act("Enable", {}, "ada@example.org");

  const entries = json("audit --all --user ada@example.org").filter(
    (/** @type {Values} */ entry) => entry.action === "LogInWithOidc",
  );
  const summary = entries.map((/** @type {Values} */ { outcome, address }) => `${outcome} ${address}`);
  assert.deepEqual(summary.sort(), ["denied 192.168.1.20", "ok 192.168.1.20"]);
});

test("an ID token with a wrong issuer, audience, nonce, expiry or signature is refused", async (context) => {
  context.after(() => provider.alterTokens({}));
  /** @type {[() => void, RegExp][]} */
  const faults = [
    [() => provider.alterTokens({ iss: "https://other.test" }), /invalid ID token: Invalid issuer/],
    [() => provider.alterTokens({ aud: "another-client" }), /invalid ID token: Invalid audiences/],
    [() => provider.alterTokens({ nonce: "replayed" }), /invalid ID token: Invalid nonce/],
    [() => provider.alterTokens({ nonce: undefined }), /invalid ID token: Invalid nonce/],
    [() => provider.alterTokens({ exp: 1_000_000 }), /invalid ID token: Expired/],
    [() => provider.alterTokens({}, true), /invalid ID token: Signature verification failed/],
    [() => provider.removeSignatures(), /invalid ID token: Signature verification failed/],
  ];
  provider.alterTokens({ iss: "https://other.test" });
  const user = await throughProvider("1001");
  await user.sees("invalid ID token");
  // From now on the provider remembers the account, and redirects at once.
  const logInAgain = () => Promise.all([user.page.waitForEvent("load"), user.button("Log in with single sign-on").click()]);
  for (const [spoil, message] of faults) {
    spoil();
    await logInAgain();
    await user.sees(message);
    assert.equal(await user.sessionId(), "");
  }
  assert.deepEqual(json("session list --user ada@example.org"), []);
  // Signing a token again is not what gets it refused.
  provider.alterTokens({});
  await logInAgain();
  await user.button("Log out").waitFor();
});

test("a login needs its own state and a group with a role, and cannot take the name admin", async () => {
  const user = await User.visit(origin);
  await user.button("Log in with single sign-on").click();
  await user.page.getByLabel("Account").waitFor();
  await user.page.goto(`${origin}/?code=any&state=another`);
  await user.sees("the state of another login");
  await user.page.goto(`${origin}/?code=any&state=another`);
  await user.sees("not started in this tab");

  await (await throughProvider("")).sees("The provider has refused the login: access_denied");
  await (await throughProvider("1002")).sees("none of your groups has a role");
  await (await throughProvider("1003")).button("Log out").waitFor();
  assert.match(names("user list").join(), /^ada@example.org,admin-[0-9a-f]{8},olga@example.org$/);
});

test("an invited person and a linked user log in without a group", async () => {
  const admin = await User.admin();
  await admin.go("Users");
  await admin.act("Invite user", { "Email address": "grace@example.org" });
  await admin.act("Grant role", { Role: "viewer", Project: "shop" }, "grace");
  await admin.seesBadge("invited", "neutral");
  await admin.audit("invitation");
  await (await throughProvider("1004")).sees("Project shop");

  await admin.act("Create user", { Name: "linus" });
  await admin.follow("linus");
  await admin.act("Grant role", { Role: "viewer", Project: "blog" });
  await admin.open("Link identity", { "Identify by": "subject", Subject: "1005" });
  await admin.audit("link-identity");
  await admin.submit();
  await admin.sees(ISSUER);
  await (await throughProvider("1005")).sees("Project blog");
  await admin.act("Unlink identity");
  await admin.button("Reset password").waitFor();
});

test("photon login uses the provider, and takes the groups of each login", async () => {
  /** @param {string} command */
  async function logIn(command) {
    const env = { ...process.env, PHOTON_CONFIG: "ada.toml" };
    const cli = spawn("bash", ["-c", command.replace("photon", '"$PHOTON"')], { env, stdio: ["ignore", "inherit", "pipe"] });
    const exit = once(cli, "exit");
    for await (const line of createInterface(cli.stderr)) {
      if (!line.startsWith(ISSUER)) continue;
      const user = await User.visit(line);
      await continueAs(user, "1001");
      await user.page.getByText("You are logged in").waitFor();
    }
    assert.deepEqual(await exit, [0, null]);
  }
  /** @param {string} words */
  const asAda = (words) => shell(`PHOTON_CONFIG=ada.toml "$PHOTON" ${words} 2>&1`);

  await logIn(`${photon("oidc show 2>&1").match(/photon login .*/)} --project shop`);
  assert.match(asAda("storage bucket list"), /shop-files/);
  assert.match(asAda("storage bucket list --project blog"), /blog-files/);
  Object.assign(accounts[1001], { email: "renamed@example.org", groups: ["support"] });
  await logIn("photon login --oidc");
  assert.match(asAda("whoami"), /ada@example.org +enabled +oidc +viewer of default \(group support\) +20/);

  photon("oidc remove --yes");
  await eventually(() => assert.throws(() => asAda("whoami"), { stdout: /your session has ended/ }));
});
