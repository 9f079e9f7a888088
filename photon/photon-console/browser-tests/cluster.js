// Two nodes: the console of a worker, a move, and failover.

import assert from "node:assert/strict";
import { test } from "node:test";

import { photon, reconfigure, shell, User } from "./driver.js";

test("a worker's console manages the cloud and moves an instance", async () => {
  photon("image import guest/disk.qcow2 --name small");
  photon("vm launch small mover --memory 256M --no-network --machine n1");
  // Plain HTTP is redirected.
  const url = shell("curl -so /dev/null -w '%{redirect_url}' http://192.168.1.11:7280").slice(0, -1);
  const user = await User.withToken(shell("cat n1/pki/admin.token"), url);
  await user.row(/n2.*up.*worker/).waitFor();
  assert.match((await user.act("Add node"))[0], /^photon up --join pcj_/);
  await user.go("Instances", "mover");
  await user.act("Move", { Node: "n2" });
  assert.equal(JSON.parse(photon("-o json vm show mover")).machine, "n2");
  await user.act("Delete");
  await user.go("Overview");
  await user.act("Maintenance", {}, /^n2/);
  await user.seesBadge("maintenance", "warn");
  await user.remove("--cancel", "End maintenance of n2");
});

test("a node's failure is predicted, and a project's problems are listed", async () => {
  photon("lb create dead --listen 8099 --member 192.168.1.20:81");
  const user = await User.admin();
  await user.page.getByText("the cloud tolerates no failure").last().waitFor();
  await user.row(/^n2/).getByRole("link", { name: "What if it fails?" }).click();
  await user.row(/quorum.*unaffected/).waitFor();
  await user.page.getByRole("link", { name: "n1", exact: true }).click();
  await user.row(/quorum.*lost.*flaredb/).waitFor();
  await user.audit("node-failure");
  await user.go("Overview", "Project");
  await user.row(/site-down.*default\/dead/).waitFor();
  await user.audit("project-problems");
  photon("lb delete dead --cascade --yes");
});

test("encryption is enabled from its problem", async () => {
  photon("net encryption disable");
  const user = await User.admin();
  await user.remove("is not encrypted", "Enable encryption");
});

test("another node answers for a service that is down on this one", async () => {
  const user = await User.admin();
  reconfigure("flashdns", () => "broken");
  await user.go("DNS");
  await user.act("Create zone", { Name: "failover.test" });
});
