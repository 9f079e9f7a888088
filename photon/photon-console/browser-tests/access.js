// Roles, isolation between projects, cross-site requests, and users' markup.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";

import { file, origin, photon, User } from "./driver.js";

const MARKUP = "<img src=x onerror=alert(1)>";
const NETWORKS = "/api/photon.prismnet.v1.Networks";

test("a viewer changes nothing, projects stay apart, and revocation ends a session", async () => {
  const admin = await User.admin();
  await admin.go("Projects");
  for (const Name of ["red", "blue"]) await admin.act("Create project", { Name });
  await admin.follow("Tokens");
  /** @type {(Project: string, Role: string) => Promise<User>} */
  const member = async (Project, Role) =>
    User.withToken((await admin.act("Create token", { Name: `${Project}-${Role}`, Role, Project }))[0]);
  const [editor, viewer, stranger] = [
    await member("red", "editor"),
    await member("red", "viewer"),
    await member("blue", "editor"),
  ];
  await editor.go("Networks", "Networks");
  await editor.act("Create network", { Name: "secret", Subnets: "10.1.0.0/24" });
  await editor.go("Storage");
  await editor.act("Create bucket", { Name: "secret" });
  await editor.follow("secret");
  await editor.act("Upload", { Files: file("plan", "red") });
  await editor.go("DNS");
  await editor.act("Create zone", { Name: "red.test" });
  await editor.act("Import zone", {
    Name: "red.test",
    "Zone file": file("zone", "$TTL 60\n@ SOA ns admin 1 3600 600 86400 60\n@ NS ns\nns A 192.0.2.1\n"),
  });
  await editor.follow("red.test.");
  await editor.act("Add record", { Name: "www", Type: "A", Values: "192.0.2.7" });
  await viewer.go("DNS", "red.test.");
  await viewer.sees("192.0.2.7");
  assert.equal(await viewer.button("Add record").count(), 0);
  await stranger.go("DNS");
  await stranger.sees("No zones");
  await admin.go("DNS");
  await admin.act("Create zone", { Name: "given.test", "Owning project": "blue" });
  await stranger.sees("given.test.");
  await admin.act("Assign", { "Owning project": "" }, "given.test.");
  await stranger.sees("No zones");
  await admin.go("Projects", "Tokens");

  await viewer.go("Networks", "Networks");
  await viewer.sees("secret");
  assert.equal(await viewer.page.locator("main :is(.buttons button, input[type=checkbox])").count(), 0);
  for (const [method, path, body] of [
    ["POST", `${NETWORKS}/DeleteNetwork`, '{"network":"secret"}'],
    ["POST", "/api/photon.cloud.v1.Tokens/CreateToken", '{"name":"x","role":"admin"}'],
    ["POST", "/api/photon.cloud.v1.Nodes/Diagnose", "{}"],
    ["POST", "/api/photon.cloud.v1.Problems/ListProblems", "{}"],
    ["POST", "/images?name=x", "data"],
    ["PUT", "/s3?path=secret/plan", "changed"],
    ["DELETE", "/s3?path=secret/plan"],
  ]) {
    assert.equal((await viewer.request(method, path, body)).status(), 403, `${method} ${path}`);
  }
  await viewer.go("Storage", "secret");
  assert.equal(`${await viewer.download(() => viewer.follow("plan"))}`, "red");

  await stranger.go("Networks");
  await stranger.sees("No networks");
  await stranger.go("Storage");
  await stranger.sees("No buckets");
  assert.equal((await stranger.request("POST", `${NETWORKS}/GetNetwork`, { project: "red", network: "secret" })).status(), 404);
  assert.equal((await stranger.request("GET", "/s3?path=secret/plan")).status(), 403);
  assert.equal((await stranger.request("GET", "/s3?path=secret/plan&project=red")).status(), 404);

  await admin.remove("red-editor", "Revoke");
  await editor.sees("Your session has ended");
  await admin.follow("Projects");
  await admin.act("Rename", { Name: "green" }, "blue");
  await admin.remove("green");
  await admin.selectProject("red");
  await admin.go("Storage");
  await admin.remove("secret", "Delete", { "Delete all": true });
});

test("another origin is refused, even with a valid session", async (context) => {
  const user = await User.admin();
  for (const path of ["/session", `${NETWORKS}/ListNetworks`, "/s3", "/images", "/downloads"]) {
    const response = await user.request("POST", path, {}, { origin: origin.replace(/\d+$/, "9000") });
    assert.match(await response.text(), /cross-site requests are refused/);
  }
  const site = createServer((_, response) => response.end("another site")).listen(8099, "127.0.0.1");
  context.after(() => site.close());
  await once(site, "listening");
  const other = await user.page.context().newPage();
  await other.goto("http://127.0.0.1:8099");
  /** @param {string[]} target */
  const connect = ([url, session]) =>
    new Promise((resolve) => {
      const socket = new WebSocket(url, ["photon", session]);
      socket.onopen = socket.onerror = ({ type }) => resolve(type);
    });
  const target = [`${origin}/terminal?instance=any`, await user.sessionId()];
  assert.equal(await user.page.evaluate(connect, target), "open");
  assert.equal(await user.page.evaluate(connect, [target[0], "wrong"]), "error");
  const refusal = other.waitForEvent("console", (message) => message.text().includes("403"));
  assert.equal(await other.evaluate(connect, target), "error");
  await refusal;
  assert.deepEqual(await user.page.context().cookies(), []);
});

test("markup stays text, and an HTML object is only ever downloaded", async () => {
  const user = await User.admin();
  async function seesText() {
    await user.page.locator("main", { hasText: MARKUP }).waitFor();
    assert.equal(await user.page.locator("[onerror]").count(), 0);
  }
  await user.go("Networks", "Networks");
  await user.act("Create network", { Name: MARKUP, Subnets: "10.2.0.0/24" });
  await seesText();
  await user.follow("Topology");
  await seesText();
  photon("dns zone create markup.test");
  await user.go("DNS", "markup.test.");
  await user.act("Add record", { Name: "x", Type: "TXT", Values: `-${MARKUP} $(false) 'quoted'` });
  await seesText();
  await user.follow("History");
  await seesText();

  photon("storage bucket create markup");
  await user.go("Storage", "markup");
  const content = "<script>localStorage.ran = true</script>";
  await user.act("Upload", { Files: [file(MARKUP, ""), file("page.html", content, "text/html")] });
  await seesText();
  const { url } = await (
    await user.request("POST", "/downloads?path=markup/page.html&query=response-content-type%3Dtext/html")
  ).json();
  assert.equal(`${await user.download(() => user.page.evaluate((to) => location.assign(to), url))}`, content);
  assert.equal(await user.page.evaluate("localStorage.ran"), undefined);
  assert.equal((await user.request("GET", url)).status(), 404);
});
