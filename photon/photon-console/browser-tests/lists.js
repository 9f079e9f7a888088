// Daily work: projects in URLs, sorting, bulk actions, searching, and what pages show.

import assert from "node:assert/strict";
import { before, test } from "node:test";

import { eventually, origin, photon, User, writeBootDisk } from "./driver.js";

/** @type {(name: string, project: string, options?: string) => string} */
const launch = (name, project, options = "--memory 64M --off --no-network") =>
  photon(`vm launch boot ${name} --project ${project} ${options}`);
/** @type {(kind: string, project: string) => string[]} */
const names = (kind, project) =>
  JSON.parse(photon(`-o json ${kind} list --project ${project}`))
    .map((/** @type {Values} */ { name }) => name)
    .sort();

/** @type {(user: User, title: string, expected: string[]) => Promise<void>} */
const expectColumn = (user, title, expected) =>
  eventually(async () => assert.deepEqual(await user.page.locator(`td[data-title="${title}"]`).allInnerTexts(), expected));

before(async () => {
  writeBootDisk("boot.raw", "one line\r\n");
  photon("image import boot.raw --name boot --public");
  for (const project of ["staging", "production", "many"]) {
    photon(`project create ${project}`);
    await eventually(() => photon(`vm list --project ${project}`));
  }
});

test("each tab keeps its project, and a deletion names it", async () => {
  for (const project of ["staging", "production"]) launch("db", project);
  const first = await User.admin();
  await first.selectProject("staging");
  await first.go("Instances");
  const second = await first.openTab(origin);
  await second.selectProject("production");
  await second.go("Instances", "db");
  await first.page.reload();
  const links = first.page.locator("a:not([href^='/manual/'])");
  for (const url of await links.evaluateAll((found) => found.map((link) => link.getAttribute("href")))) {
    assert.match(`${url}`, /[?&]project=staging(&|$)/);
  }
  await first.open("Delete", {}, "db");
  assert.equal(await first.dialog.getByRole("heading").innerText(), "Delete: db in project staging");
  await first.button("Cancel").click();
  await first.remove("db");
  assert.deepEqual([names("vm", "staging"), names("vm", "production")], [[], ["db"]]);

  // The link works for another user, but never shows a member of another project that project's `db`.
  const link = second.page.url();
  const colleague = await User.withToken(photon("token create colleague --project production --role viewer"), link);
  await colleague.sees("Configuration");
  const stranger = await User.withToken(photon("token create stranger --project staging --role editor"), link);
  await stranger.sees("This link is for project production");
  await stranger.follow("staging");
  await stranger.sees("No instances");
});

test("the view of all projects changes each row in its own project", async () => {
  launch("db", "staging");
  launch("cache", "staging", "--memory 1G --off --no-network");
  const user = await User.admin();
  await user.go("Instances");
  await user.selectProject("All projects");
  await user.button("Project").click();
  await expectColumn(user, "Project", ["production", "staging", "staging"]);
  assert.equal(await user.button("Launch instance").count(), 0);
  await user.audit("all-projects");
  await user.remove(/db.*production/);
  assert.deepEqual([names("vm", "staging"), names("vm", "production")], [["cache", "db"], []]);
  await user.follow("cache");
  await user.sees("Configuration");
  assert.match(user.page.url(), /project=staging/);

  await user.selectProject("All projects");
  for (const section of await user.sections()) await user.visitTabs(section);
  await user.page.getByLabel("Find a resource").fill("CACH");
  await user.page.keyboard.press("Enter");
  await expectColumn(user, "Kind", ["instance"]);
  await user.audit("search");
  await user.follow("cache");
  await user.sees("Configuration");
});

test("sizes sort by value, and the order, search and page survive Back and a reload", async () => {
  const user = await User.admin();
  await user.selectProject("staging");
  await user.go("Instances");
  await user.button("Memory").click();
  await expectColumn(user, "Memory", ["64 MiB", "1 GiB"]);
  await user.button("Memory").click();
  await user.page.reload();
  await expectColumn(user, "Memory", ["1 GiB", "64 MiB"]);

  for (let number = 1; number <= 28; number++) {
    const request = { project: "many", spec: { name: `group${number}` } };
    assert.ok((await user.request("POST", "/api/photon.prismnet.v1.SecurityGroups/CreateSecurityGroup", request)).ok());
  }
  await user.selectProject("many");
  await user.go("Networks", "Security groups");
  await user.page.getByRole("searchbox").fill("group");
  await user.button("Next").click();
  await user.follow("group27");
  await user.page.goBack();
  await expectColumn(user, "Name", ["group26", "group27", "group28"]);
  await user.page.reload();
  await expectColumn(user, "Name", ["group26", "group27", "group28"]);
  assert.equal(await user.page.getByRole("searchbox").inputValue(), "group");
});

test("a bulk action covers only the visible selection, and names what failed", async () => {
  photon("net create lan --subnet 10.213.0.0/24 --project many");
  photon("net port create lan user --group group21 --project many");
  const user = await User.admin();
  await user.selectProject("many");
  await user.go("Networks", "Security groups");
  await user.page.getByLabel("Select group3", { exact: true }).check();
  await user.page.getByRole("searchbox").fill("group2");
  await user.page.getByLabel("Select group20").check();
  await user.button("Select all 10").click();
  await user.audit("selection");
  await user.open("Delete (10)");
  assert.equal(await user.dialog.getByRole("heading").innerText(), "Delete: 10 security groups in project many");
  assert.equal((await user.dialog.locator("figure code").innerText()).split("\n").length, 10);
  await user.audit("bulk");
  await user.dialog.locator("[type=submit]").click();
  await user.dialog.getByText(/^9 of 10 succeeded\. group21: /).waitFor();
  assert.deepEqual(
    names("net group", "many").filter((name) => /^group[23]/.test(name)),
    ["group21", "group3"],
  );
});

test("instances of several projects are deleted together", async () => {
  launch("db", "production");
  const user = await User.admin();
  await user.selectProject("All projects");
  await user.go("Instances");
  await user.page.getByRole("searchbox").fill("db");
  await user.page.getByLabel("Select this page").check();
  await user.act("Delete (2)");
  assert.match(user.lastCommand, /--project staging/);
  assert.match(user.lastCommand, /--project production/);
  assert.deepEqual([names("vm", "staging"), names("vm", "production")], [["cache"], []]);
});

test("an instance's page names its image and network, and its console shows output once", async () => {
  launch(`talker-${"long".repeat(12)}`, "many", "--memory 64M --network lan,address=10.213.0.72,group=group3");
  const user = await User.admin();
  await user.selectProject("many");
  await user.go("Instances");
  await user.page.setViewportSize({ width: 1000, height: 700 });
  assert.equal(await user.page.getByText("10.213.0.72").evaluate((address) => address.getClientRects().length), 1);
  assert.ok(await user.button("Memory").isVisible());
  await user.page.screenshot({ path: "screenshots/light/narrow.png" });
  await user.row("talker").getByRole("link").click();
  for (const text of ["boot", "lan", "group3"]) await user.page.locator("dd").getByText(text, { exact: true }).waitFor();
  await user.audit("instance");

  await eventually(() => assert.match(photon(`vm log talker-${"long".repeat(12)} --project many`), /one line/));
  await user.follow("Console");
  await user.sees(/^Connected$/);
  // The guest echoes this, after the repeated output has arrived.
  await user.page.keyboard.type("@");
  const screen = user.page.locator(".xterm-rows", { hasText: "@" });
  assert.equal((await screen.innerText()).match(/one\sline/g)?.length, 1);
});

test("the record editor shows the server's notes", async () => {
  photon("dns zone create notes.test");
  const user = await User.admin();
  await user.go("DNS", "notes.test.");
  await user.open("Add record", { Name: "@", Type: "TXT", Values: "“v=spf1 mx -all”" });
  await user.dialog.locator("[type=submit]").click();
  await user.dialog.getByText(/not valid/).waitFor();
});

test("an admin who is no operator is offered nothing that is refused", async () => {
  const user = await User.withToken(photon("token create ada --role admin"));
  const sections = await user.sections();
  for (const section of sections) await user.visitTabs(section);
  await user.go("Overview");
  await user.row("n1").waitFor();
  assert.equal(await user.page.locator("main .buttons button").count(), 0);
});
