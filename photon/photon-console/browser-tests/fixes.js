// Fixes as buttons, health in badges, the project overview, and backup targets.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";

import { eventually, json, photon, shell, User } from "./driver.js";

/** It has a quote, markup, and a command that must not become a button. */
const GROUP = "<b>it's; photon net access close";
/** A new problem is notified only after it has lasted for a while. */
const NOTIFICATION_TIMEOUT_MS = 150_000;

photon("project create shop");
const editorToken = photon("token create editor --project shop --role editor");
const viewerToken = photon("token create viewer --project shop --role viewer");
/** @param {string} words */
const inShop = (words) => photon(`${words} --project shop`);
await eventually(() => inShop(`net group create "${GROUP}"`));
for (const [name, subnet] of Object.entries({ front: "10.1.0", back: "10.2.0" })) {
  inShop(`net create ${name} --subnet ${subnet}.0/24`);
  inShop(`net port create ${name} --name ${name}-1 --address ${subnet}.5 --group "${GROUP}"`);
  inShop(`net plug ${name}-1 --namespace ${name}`);
}

/**
 * Edits a call's responses, for states that take hours or broken hardware to reach.
 * @type {(user: User, method: string, edit: (response: Values) => void) => Promise<unknown>}
 */
const editResponses = ({ page }, method, edit) =>
  page.route(`**/${method}`, async (route) => {
    // The request fails if the test has ended meanwhile.
    const fetched = await route.fetch().catch(() => undefined);
    const response = await fetched?.json().catch(() => undefined);
    if (!fetched || !response) return route.abort();
    edit(response);
    return route.fulfill({ status: fetched.status(), json: response });
  });

/**
 * Replaces the wording of a call's error, or of its problems, as a later release might.
 * @type {(user: User, method: string) => Promise<unknown>}
 */
const reword = (user, method) =>
  editResponses(user, method, (response) => {
    if (response.code) response.message = "Reworded; photon net encryption enable";
    for (const problem of response.problems ?? []) problem.fix = "Reworded; photon net encryption enable";
  });

test("a dead site is red everywhere, and a member repairs it from the overview", async () => {
  inShop("lb create site --listen 8080/tcp --member port:front-1:80");
  const viewer = await User.withToken(viewerToken);
  await viewer.seesBadge("down", "bad");
  await viewer.sees(/photon net group allow/);
  assert.equal(await viewer.page.locator("main :is(.fixes, .buttons) button").count(), 0);

  const user = await User.withToken(editorToken);
  await user.go("Load balancers");
  await user.seesBadge("down", "bad");
  await user.audit("balancers");
  await user.follow("site");
  await user.sees("the pool is failing open");
  assert.deepEqual(await user.page.locator("main .badge.bad").allInnerTexts(), ["down", "down"]);
  assert.equal(await user.page.locator("main .badge.good").count(), 0);
  await user.audit("dead-member");

  await user.go("Overview");
  await user.sees(GROUP);
  await user.sees("CreateLoadBalancer");
  await user.audit("project-overview");
  assert.match(await user.page.locator(".tiles").innerText(), /Networks\s+2\s+Load balancers\s+1/);
  assert.deepEqual(await user.page.locator(".fixes button").allInnerTexts(), ["Allow tcp:80 from hosts"]);
  await user.act("Allow tcp:80 from hosts");
  assert.match(user.lastCommand, /--project shop$/);
  await user.sees("No problems");
  await user.go("Load balancers", "site");
  await user.seesBadge("healthy", "good");
  inShop("lb member add site port:front-1:81");
  await user.seesBadge("degraded", "warn");
  await user.follow("Access log");
  await user.act("Log port 8080");
  await user.button("Log port 8080").waitFor({ state: "detached" });
});

test("a form offers the fix for its error, and keeps its input", async () => {
  const user = await User.withToken(editorToken);
  await reword(user, "CreateLoadBalancer");
  await user.go("Load balancers");
  const member = { "Send traffic to": "address", "IP address": "10.1.0.5" };
  await user.open("Create load balancer", { Name: "taken", Port: 8080, ...member });
  await user.submit();
  await user.dialog.locator("[data-field=port][aria-invalid=true]").waitFor();
  await user.button("Cancel").click();

  await user.open("Create load balancer", { Name: "named", Port: 8081, ...member, "DNS name": "www.named.test" });
  await user.submit();
  await user.button("Create zone").click();
  const fix = user.page.getByRole("dialog", { name: "Create zone in project shop" });
  await fix.getByLabel("Name", { exact: true }).fill("named.test");
  await user.audit("form-fix");
  await user.page.keyboard.press("Enter");
  await fix.waitFor({ state: "detached" });
  await user.submit();
  await user.row("www.named.test").waitFor();
});

test("each blocker between two ports is removed by its button", async () => {
  inShop("net update back --state off");
  inShop("net port update back-1 --state off --group ''");
  const user = await User.admin();
  await user.selectProject("shop");
  await user.go("Networks");
  await user.page.getByLabel("From").fill("front-1");
  await user.page.getByLabel("To", { exact: true }).fill("back-1");
  await user.page.getByLabel("Traffic").fill("icmp");
  await user.act("Enable network back");
  await user.act("Enable port back-1");
  await user.act("Create router", { Name: "edge" });
  await user.act("Add back-1 to a security group", { "Security group": GROUP });
  await user.act("Allow icmp:8 from 10.1.0.5");
  await user.sees(/^Reachable$/);
  inShop("net router disconnect edge back");
  await user.act("Connect edge to back");
  await user.sees(/^Reachable$/);

  photon("net create outside --external --subnet 203.0.113.0/24");
  inShop("net router update edge --state off");
  await user.page.getByLabel("To", { exact: true }).fill("198.51.100.7");
  await user.act("Enable router edge");
  await user.act("Set the gateway of edge");
  await user.page.getByLabel("From").fill("198.51.100.7");
  await user.page.getByLabel("To", { exact: true }).fill("front-1");
  await user.act("Allocate a floating IP for front-1");
  assert.equal(json("net floating-ip list --project shop").length, 1);
});

test("an operator's problems have buttons, whatever their wording", async (context) => {
  let status = 200;
  const receiver = createServer((_, response) => response.writeHead(status).end()).listen(8098);
  context.after(() => receiver.close());
  await once(receiver, "listening");
  photon("notify add chat --webhook http://192.168.1.20:8098");
  status = 500;

  photon("net access open");
  const user = await User.admin();
  await user.button("Close node access").waitFor();
  await user.audit("problems");
  await reword(user, "ListProblems");
  await user.sees("Reworded");
  assert.equal(await user.button("Enable encryption").count(), 0);

  await user.button("Test channel").waitFor({ timeout: NOTIFICATION_TIMEOUT_MS });
  status = 200;
  await user.act("Test channel");
  await eventually(() => assert.match(photon("audit"), /TestChannel/));
  await user.remove("node access", "Close node access");

  photon("project create rival");
  await eventually(() => photon("dns zone create shop.test --project rival"));
  photon("dns domain grant shop.test shop");
  await user.act("Assign shop.test to shop");
  await eventually(() => assert.match(inShop("dns zone list"), /shop\.test/));

  // A zone that an operator creates for a project is approved, and so never in conflict.
  const member = await User.withToken(editorToken);
  const created = await member.request("POST", "/api/photon.flashdns.v1.Zones/CreateZone", { name: "inner.outer.test" });
  assert.ok(created.ok(), await created.text());
  photon("dns zone create outer.test");
  await user.act("Unassign inner.outer.test");
  await eventually(() => assert.doesNotMatch(inShop("dns zone list"), /inner\.outer\.test/));
});

test("fixes of rare problems apply, and an unknown kind has no button", async () => {
  const user = await User.admin();
  /** @type {SuggestedFix[]} */
  let fixes = [];
  await editResponses(user, "ListProblems", (response) => {
    const text = "photon node remove n1";
    response.problems = [{ id: "1", severity: "error", kind: "disk", subject: "n1", message: text, fix: text, fixes }];
  });
  // These problems need an upgrade from an old release, a second network card or several nodes.
  /** @type {[kind: string, values: Values, label: string, check: string, expected: RegExp][]} */
  const cases = [
    ["grant_domain", { domain: "host.test", project: "shop" }, "Grant host.test to shop", "dns domain list", /host\.test/],
    ["limit_s3_requests", { project: "shop", limit: "77" }, "Limit project shop", "project show shop", /requests.* 77/],
    ["set_uplink", { node: "n1", device: "eth0" }, "Make eth0 the uplink of n1", "net access show", /eth0/],
    ["limit_network", { project: "shop", nat_connection: "771" }, "Limit project shop", "project show shop", /771/],
    ["reduce_redundancy", { scheme: "copies" }, "Convert to copies", "storage status", /copies/],
  ];
  for (const [kind, values, label, check, expected] of cases) {
    fixes = [{ kind, arguments: values }];
    await user.act(label);
    await eventually(() => assert.match(photon(check), expected));
  }
  fixes = ["from_a_later_release", "constructor", "set_uplink"].map((kind) => ({ kind, arguments: {} }));
  await user.page.locator(".fixes").waitFor({ state: "detached" });
  await user.sees("photon node remove n1");
  await user.seesBadge("unhealthy", "bad");
});

test("a resource with a fault has no green badge", async () => {
  const user = await User.admin();
  await editResponses(user, "ListDisks", ({ disks }) => (disks[0].failure = "read-only file system"));
  await user.go("Storage", "Disks");
  await user.seesBadge("not writable", "bad");
  await user.audit("disks");

  await editResponses(user, "Diagnose", ({ processes }) => (processes[0].reason = "its records are stale"));
  await user.go("Overview", "Services");
  await user.seesBadge("degraded", "warn");
  await user.audit("services");

  photon("dns zone create signed.test");
  await editResponses(user, "GetDnssec", (status) => Object.assign(status, { state: "signed", problem: "signatures expired" }));
  await user.go("DNS", "signed.test.", "DNSSEC");
  await user.seesBadge("signed, failing", "bad");
  await user.audit("dnssec");

  const certificate = { name: "site", not_after_unix_ms: 2 * Date.now(), acme: { dns_names: [], failure: "the CA refused" } };
  await editResponses(user, "ListCertificates", ({ certificates }) => certificates.push(certificate));
  const instance = { name: "db", state: "STATE_RUNNING", backup_schedule: { error: "the target is full" } };
  await editResponses(user, "ListInstances", ({ instances }) => instances.push(instance));
  await user.go("Overview", "Project");
  await user.seesBadge("renewal failing", "warn");
  await user.seesBadge("running", "warn");
});

test("backups are set up from the problem that asks for them", async () => {
  const user = await User.admin();
  const secret = { Passphrase: "passphrase of a test", "Repeat it": "passphrase of a test" };
  await user.act("Add target", { Name: "nas", Location: `${process.cwd()}/nas`, ...secret });
  await user.act("Add schedule", { Only: "metadata" });
  await user.go("Backups");
  await user.row(/nas.*complete/).waitFor();
  await user.act("Pause");
  await user.go("Overview");
  await user.remove("backup-paused", "Resume");

  photon("storage bucket create offsite");
  const key = json("storage key create");
  const account = {
    Endpoint: key.endpoint,
    "Access key": key.access_key,
    "Secret key": key.secret_key,
    "CA certificate": shell("cat n1/pki/ca.crt"),
  };
  const target = { Name: "offsite", Location: "s3://offsite/cloud", ...account, ...secret };
  await user.go("Backups");
  await user.open("Add target", { ...target, "Repeat it": "a typo" });
  await user.dialog.locator("[type=submit]").click();
  await user.dialog.getByText("The two passphrases differ.").waitFor();
  await user.audit("add-target");
  await user.button("Cancel").click();
  await user.act("Add target", target);
  assert.ok(!user.lastCommand.includes(key.secret_key) && !user.lastCommand.includes(secret.Passphrase));
  await user.row(/offsite.*repository/).waitFor();
  await user.audit("backups");

  await user.follow("Instance targets");
  await user.act("Add instance target", { Name: "guests", Location: "s3://offsite/guests", ...account });
  await user.sees("s3://offsite/guests");
  await user.audit("instance-targets");
  await user.remove("guests", "Remove");
});
