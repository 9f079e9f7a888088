// The audit log's page: attribution, filters, members' view, and users' text in the page and the export.

import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, photon, User } from "./driver.js";

const HOSTILE = '<img src=x onerror=alert(1)>;=1+1,"\u001b[2J\n';

photon("project create shop");
photon("project create other");
photon("net create private-plans --project other");

test("a member's changes name the member and the browser, and text stays text", async () => {
  photon("net create by-operator --project shop");
  const editor = await User.withToken(photon("token create editor-7 --project shop --role editor"));
  await editor.go("Storage");
  await editor.act("Create bucket", { Name: "ledger" });
  await editor.remove("ledger");
  await eventually(async () => {
    const forged = { "photon-forwarded-for": "203.0.113.9" };
    const response = await editor.request("POST", "/api/photon.prismnet.v1.Networks/DeleteNetwork", { network: HOSTILE }, forged);
    assert.ok([400, 404].includes(response.status()));
  });

  await editor.go("Audit log");
  assert.match(await editor.row("DeleteBucket").innerText(), /editor-7\s+192\.168\.1\.20[^]*bucket=ledger[^]*ok/);
  assert.match(await editor.row("DeleteNetwork").innerText(), /192\.168\.1\.20[^]*<img src=x onerror[^]*refused/);
  assert.equal(await editor.page.locator("main img").count(), 0);
  assert.doesNotMatch(await editor.row("by-operator").innerText(), /192\.168|n1/);
  assert.equal(await editor.row("private-plans").count(), 0);
  await editor.audit("audit-member");

  await editor.page.getByLabel("Outcome").selectOption("refused");
  await editor.row("DeleteBucket").waitFor({ state: "detached" });
  const csv = `${await editor.download(() => editor.act("Export"))}`;
  const [header, ...rows] = csv.trimEnd().split("\r\n");
  assert.match(header, /^\ufefftime,user,/);
  assert.equal(rows.length, 1);
  assert.ok(rows[0].includes(`onerror=alert(1)>;'=1+1,\\""\ufffd[2J\ufffd`), rows[0]);
  assert.equal(photon("audit --project shop --outcome refused --csv").split("\r\n").length, 2);
});

test("an operator filters and pages the entries of all projects", async () => {
  const admin = await User.admin();
  for (let number = 0; number < 60; number++) {
    await admin.request("POST", "/api/photon.prismnet.v1.Networks/DeleteNetwork", { network: `absent-${number}` });
  }
  await admin.go("Audit log", "All projects");
  await admin.sees("network=absent-59");
  await admin.button("Next").click();
  await admin.sees("network=absent-0");
  await admin.audit("audit-operator");

  await admin.page.getByLabel("Search entries").fill("CREATE private");
  assert.match(await admin.row("private-plans").innerText(), /admin[^]*other[^]*CreateNetwork/);
  await admin.page.reload();
  await admin.sees("private-plans");
  assert.equal(await admin.page.locator("tbody tr").count(), 1);
  await admin.page.getByLabel("To", { exact: true }).fill("2001-01-01");
  await admin.sees("No entries");
});

test("an entry shows the fields that were changed", async () => {
  photon("net group create web");
  photon("net group allow web tcp:8443 --from 10.9.0.0/16");
  photon("net group update web --name 'a b=c'");
  const admin = await User.admin();
  await admin.go("Audit log");
  assert.match(await admin.row("AddRules").innerText(), /8443[^]*10\.9\.0\.0\/16/);
  await admin.row("UpdateSecurityGroup").locator(".pair", { hasText: 'name="a b=c"' }).waitFor();
  await admin.audit("audit-fields");
});
