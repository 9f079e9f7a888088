// The forms and lists that the shop does not use.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";

import { eventually, file, photon, shell, User } from "./driver.js";

test("a port gets a security group and a floating IP", async () => {
  const user = await User.admin();
  await user.go("Networks", "Networks");
  await user.act("Create network", {
    Name: "public",
    Subnets: "203.0.113.0/24",
    External: true,
    "Physical network": "wan",
    "Address range": "203.0.113.10-203.0.113.20",
  });
  await user.act("Create network", { Name: "office", Subnets: "10.3.0.0/24" });
  await user.follow("Routers");
  await user.act("Create router", { Name: "edge", "External network": "public" });
  await user.act("Connect", { Subnet: "10.3.0.0/24" });
  await user.follow("Security groups");
  await user.act("Create security group", { Name: "printers" });
  await user.follow("printers");
  await user.act("Add rule", { Protocol: "icmp", Remote: "group" });
  await user.act("Add rule", { Ports: "630-631", Remote: "cidr", CIDR: "10.0.0.1" });
  await user.remove("tcp:630-631");
  await user.go("Networks", "Ports");
  photon("net port create office printer");
  await user.act("Edit", { "Security groups": "printers" }, "printer");
  await user.follow("Floating IPs");
  await user.act("Allocate floating IP");
  await user.act("Associate", { Port: "printer" });
  assert.match(photon("net floating-ip list"), /10\.3\.0\./);
  await user.follow("Topology");
  await user.audit("routed");
  await user.follow("Floating IPs");
  await user.remove("printer", "Release");
  await user.follow("Routers");
  await user.act("Disconnect", { Subnet: "10.3.0.0/24" });
  await user.remove("edge");
});

test("a zone is imported, searched, paged, edited and exported", async () => {
  const user = await User.admin();
  await user.go("DNS");
  const hosts = Array.from({ length: 1200 }, (_, index) => `host${index} A 192.0.2.1\n`).join("");
  await user.act("Import zone", {
    Name: "big.test",
    "Zone file": file("zone", `$TTL 60\n@ SOA host0 admin 1 3600 600 86400 60\n@ NS host0\n${hosts}`),
  });
  await user.follow("big.test.");
  await user.button("Next").click();
  await user.sees(/26–50 of 1,20\d/);
  await user.page.getByRole("searchbox").fill("HOST999");
  await user.open("Edit", { Values: "no address" }, "host999");
  await user.dialog.locator("[type=submit]").click();
  assert.equal(await user.dialog.locator("[aria-invalid=true]").inputValue(), "no address");
  await user.page.keyboard.press("Escape");
  await user.act("Edit", { Values: "192.0.2.9" }, "host999");
  assert.match(`${await user.download(() => user.act("Export"))}`, /host999.*192\.0\.2\.9/);
  await user.remove("192.0.2.9");
});

test("a zone is signed and transferred", async () => {
  photon("dns zone create signed.test");
  photon("dns record create signed.test ns1 A 192.0.2.1");
  const user = await User.admin();
  await user.go("DNS", "signed.test.", "Transfers");
  const [secret] = await user.act("Create TSIG key", {
    Name: "follower",
    "Allow zone": true,
    "Allow dynamic": true,
    "Only these types": "TXT",
  });
  await eventually(() =>
    assert.match(shell(`dig @192.168.1.10 -p 5300 -y hmac-sha256:follower:${secret} signed.test AXFR`), /XFR size/),
  );
  await user.act("Add secondary", { Address: "192.168.1.20" });
  await user.remove("192.168.1.20", "Remove");
  await user.go("DNS");
  await user.act("Import zone", {
    Name: "signed.test",
    Source: "axfr",
    Server: "192.168.1.10:5300",
    "TSIG key name": "follower",
    "TSIG secret": secret,
  });
  await user.go("DNS", "signed.test.", "DNSSEC");
  await user.act("Enable DNSSEC");
  await user.page.getByLabel("DS record").waitFor();
  await user.audit("signed");
  await user.act("Roll key");
  await user.act("Disable DNSSEC", { "Stop signing": true });
});

test("objects are paged, and a large one is uploaded in parts", async () => {
  photon("storage bucket create files");
  const user = await User.admin();
  await user.go("Storage", "files");
  writeFileSync("large", randomBytes(40 * 2 ** 20));
  await user.act("Upload", { Files: "large" });
  assert.ok((await user.download(() => user.follow("large"))).equals(readFileSync("large")));
  await user.act("Upload", { Files: Array.from({ length: 55 }, (_, index) => file(`n${100 + index}`, "x")), Subfolder: ".." });
  await user.follow("../");
  await user.button("Next").click();
  await user.sees("n154");
  await user.page.getByRole("searchbox").fill("n11");
  await eventually(async () => assert.equal(await user.page.locator("tbody tr").count(), 10));
  await user.follow("files");
  for (const name of ["<a>&amp; ", "line\r\n\u0001"]) {
    assert.ok((await user.request("PUT", `/s3?${new URLSearchParams({ path: `files/../${name}` })}`, "x")).ok());
  }
  const methods = /** @type {string[]} */ ([]);
  user.page.on("request", (request) => request.url().includes("/s3?") && methods.push(request.method()));
  await user.remove("../");
  assert.deepEqual(
    methods.filter((method) => method !== "GET"),
    ["DELETE", "POST"],
  );
  await user.remove("large");
});

test("a bucket is versioned, shared and replicated", async () => {
  for (const bucket of ["source", "replica"]) photon(`storage bucket create ${bucket}`);
  const user = await User.admin();
  await user.go("Storage", "Access keys");
  const [id, secret] = await user.act("Create access key", { Bucket: "replica", "Expires in (days)": 1 });
  await user.go("Storage", "source", "Settings");
  await user.act("Enable versioning");
  await user.act("Set ACLs", { ACLs: "private" });
  await user.act("Set replication", {
    Endpoint: "http://127.0.0.1:9000",
    "Target bucket": "replica",
    "Access key": id,
    "Secret key": secret,
  });
  await user.follow("Objects");
  for (const content of ["old", "newer"]) await user.act("Upload", { Files: file("a+b (ü)*", content) });
  const [url] = await user.act("Share");
  const fetchShared = async () => (await user.page.request.get(url)).text();
  assert.equal(await fetchShared(), "newer");
  await eventually(() => assert.match(photon("storage object list replica"), /a\+b/));
  await user.page.getByLabel("Show versions").check();
  assert.equal(`${await user.download(() => user.row("3 B").getByRole("link").click())}`, "old");
  await user.remove("5 B", "Delete version");
  assert.equal(await fetchShared(), "old");
  photon("storage replication pause source");
  await user.go("Overview");
  await user.remove("replication-paused", "Resume replication");
  await user.go("Storage", "source", "Settings");
  await user.act("Stop replication");
});

test("new HTTP listeners replace forwarding headers", async () => {
  const user = await User.admin();
  /** @param {string} listener */
  async function settings(listener) {
    const response = await user.request("POST", "/api/photon.fiberlb.v1.Listeners/GetListener", { listener });
    const { replace_forwarded_headers, host_names, trusted_proxies } = await response.json();
    return [replace_forwarded_headers, ...host_names, ...trusted_proxies];
  }
  await user.go("Load balancers");
  await user.act("Create load balancer", {
    Name: "site",
    Port: 8080,
    "Host names": "site.test",
    "Send traffic to": "host",
    "Host name": "localhost",
    "Member port": 8000,
  });
  assert.deepEqual(await settings("site-8080"), [true, "site.test"]);
  await user.follow("site");
  await user.follow("Listeners");
  await user.act("Edit", { "Host names": "", "Trusted proxies": "192.0.2.0/24" });
  assert.deepEqual(await settings("site-8080"), [true, "192.0.2.0/24"]);
  await user.row("site.test").waitFor({ state: "detached" });
  await user.act("Edit", { "forwarding headers": false });
  assert.deepEqual(await settings("site-8080"), [false]);
  await user.act("Add listener", { Port: 8081, "Default pool": "site" });
  assert.deepEqual(await settings("site-8081"), [true]);
  await user.act("Add listener", { Protocol: "tcp", Port: 8082, "Default pool": "site" });
  assert.deepEqual(await settings("site-8082"), [false]);
});

test("every quota can be set", async () => {
  photon("project create limited");
  const user = await User.admin();
  await user.go("Projects", "Quotas");
  await user.selectProject("limited");
  await user.page.locator("table").nth(4).waitFor();
  for (const title of await user.page.locator("td:first-child").allInnerTexts()) {
    const label = /memory|backup/.test(title) ? "Limit (MiB)" : / space|storage/.test(title) ? "Limit (GiB)" : "Limit";
    await user.act("Set limit", { [label]: 777 }, new RegExp(`^${title}\\d`));
    await user.row(new RegExp(`^${title}\\d.* of 777`)).waitFor();
  }
});
