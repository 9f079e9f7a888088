// The console publishes guests through forwarded ports and LAN networks.

import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, json, photon, shell, User } from "./driver.js";

const ask = () => shell("socat -T2 -u TCP:192.168.1.10:8025,connect-timeout=2 -");

test("a forwarded port reaches its guest until an editor removes it", async () => {
  const admin = await User.admin();
  await admin.go("Networks", "Forwarded ports");
  await admin.open("Forward port", { Guest: "mail", "Node ports": "7280" });
  await admin.page.getByLabel("Node ports").press("Enter");
  await admin.page.getByText("the node itself listens on 7280").first().waitFor();
  await admin.audit("forward-port");
  await admin.page.keyboard.press("Escape");
  await admin.act("Forward port", { Guest: "mail", "Node ports": "8025", "First guest port": 80 });
  await admin.sees(/8025\/tcp\s*n1\s*mail\s*80/);
  await admin.audit("forwarded-ports");
  await eventually(() => assert.equal(ask(), "mail sees 192.168.1.20"));

  const editor = await User.withToken(photon("token create editor --project default --role editor"));
  await editor.go("Networks", "Forwarded ports");
  await editor.row("8025/tcp").waitFor();
  assert.equal(await editor.button("Forward port").count(), 0);
  await editor.act("Remove", {}, "8025/tcp");
  await eventually(() => assert.throws(ask));
});

test("a LAN network needs only a name", async () => {
  const admin = await User.admin();
  await admin.go("Networks", "Networks");
  await admin.act("Create LAN network", { Name: "home" });
  await admin.sees("LAN on uplink");
  await admin.audit("lan-network");
  const home = json("net list").find((/** @type {Values} */ network) => network.name === "home");
  assert.deepEqual(home.lan_interfaces, ["uplink"]);
});
