// Interrupted uploads, a service that is down, and a migration.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, readFileSync } from "node:fs";
import { test } from "node:test";

import { eventually, origin, photon, pidOf, reconfigure, shell, User } from "./driver.js";

test("the services page follows a migration", async (context) => {
  reconfigure("flashdns", (config) => config.replace('backend = "flaredb"\nregistry', 'backend = "chainfire"\nendpoints'));
  await eventually(() => photon("dns zone create moving.test"));
  // A migration refuses a namespace that has records.
  shell("n1/bin/flaredb namespace delete flashdns --yes");
  const user = await User.admin();
  await user.go("Overview", "Services");
  await user.row(/flashdns.*chainfire.*Not started/).waitFor();
  const migrator = spawn(process.env.PHOTON ?? "", ["migrate", "run", "flashdns"], { stdio: "inherit" });
  context.after(() => migrator.kill());
  await user.row(/flashdns.*moved.*[1-9]\d* records in FlareDB/).waitFor();
  photon("migrate complete flashdns --yes");
  // The node then changes the service's configuration.
  await user.row(/^flashdns\s*flaredb/).waitFor();
});

test("uploads are streamed, and half an upload creates nothing", async () => {
  photon("storage bucket create uploads");
  const user = await User.admin();
  const curl = `curl -fsS --cacert n1/pki/ca.crt -H 'authorization: Bearer ${await user.sessionId()}'`;
  shell("truncate -s 1M small; truncate -s 1G huge");
  for (const target of [`-X POST '${origin}/images?name=half'`, `-X PUT '${origin}/s3?path=uploads/half'`]) {
    assert.throws(() => shell(`${curl} --max-time 2 -H 'content-length: 2097152' --data-binary @small ${target}`), /timed out/);
  }
  const status = `/proc/${pidOf("photon-join")}/status`;
  /** @param {string} field */
  const mib = (field) => parseInt(readFileSync(status, "utf8").split(`${field}:`)[1]) / 1024;
  const before = mib("VmRSS");
  shell(`${curl} -T huge '${origin}/s3?path=uploads/huge'`);
  const growth = mib("VmHWM") - before;
  appendFileSync("notes", `a 1 GiB upload added ${growth.toFixed(0)} MiB to the console's ${before.toFixed(0)} MiB\n`);
  assert.ok(growth < 64, `${growth} MiB`);
  assert.doesNotMatch(photon("image list") + photon("storage object list uploads"), /half/);
  photon("storage bucket delete uploads --recursive --yes");
});

test("with one service down, its page says so and the others work", async () => {
  const user = await User.admin();
  // With a port that is taken, the supervisor keeps trying to restart it.
  const repair = reconfigure("fiberlb", (config) => config.replace(":7303", ":7306"));
  await user.go("Load balancers");
  await user.sees("fiberlb does not answer");
  await user.go("Overview");
  await user.row(/error.*fiberlb/).waitFor();
  for (const section of ["Instances", "Storage", "DNS"]) {
    await user.go(section);
    await user.page.getByRole("searchbox").waitFor();
  }
  await user.act("Create zone", { Name: "outage.test" });
  await user.go("Load balancers");
  repair();
  await user.sees("No load balancers");
});

test("a hung service is reported too", async (context) => {
  const user = await User.admin();
  process.kill(pidOf("prismnet"), "SIGSTOP");
  context.after(() => process.kill(pidOf("prismnet"), "SIGCONT"));
  await user.go("Networks", "Ports");
  await user.go("DNS");
  await user.act("Create zone", { Name: "hung.test" });
  await user.go("Networks");
  await user.sees("This service is unavailable");
});
