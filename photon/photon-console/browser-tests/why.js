// The steps of a request, and their fixes as buttons.

import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, json, photon, shell, User, writeBootDisk } from "./driver.js";

const SITE = "http://www.shop.example/";

photon("project create shop");
const editorToken = photon("token create editor --project shop --role editor");
const viewerToken = photon("token create viewer --project shop --role viewer");
/** @param {string} words */
const inShop = (words) => photon(`${words} --project shop`);
await eventually(() => inShop("net create front --subnet 10.1.0.0/24"));
inShop("net port create front --name web --address 10.1.0.5");
inShop("net plug web --namespace front");
inShop("dns zone create shop.example");
inShop("lb create site --listen 80 --host www.shop.example --member port:web:80");

/** @type {(user: User, url: string) => Promise<void>} */
async function check(user, url) {
  await user.go("Load balancers", "Check a URL");
  await user.page.getByLabel("URL", { exact: true }).fill(url);
  await user.button("Check").click();
}

test("a viewer sees the break and its command, but no button", async () => {
  const viewer = await User.withToken(viewerToken);
  await check(viewer, SITE);
  await viewer.sees("photon lb update site --dns-name www.shop.example --project shop");
  assert.equal(await viewer.page.locator("main .fixes button").count(), 0);
  await check(viewer, "ftp://www.shop.example");
  await viewer.sees(/the schemes http, https and tcp/);
});

test("an editor repairs one layer after the other", async () => {
  inShop("lb policy create site-80 --name closed --reject");
  inShop("lb access create site-80 office --allow 192.168.1.20");
  inShop("lb listener update site-80 --state off --allow 192.168.1.20 --pool ''");
  inShop("lb member update site 10.1.0.5:80 --state off --weight 0");
  inShop("lb pool update site --state off");
  inShop("lb update site --state off");
  const user = await User.withToken(editorToken);
  await check(user, SITE);
  for (const label of [
    "Publish www.shop.example",
    "Enable load balancer site",
    "Enable listener site-80",
    "Allow 192.168.1.10",
    "Disable policy closed",
    "Allow 192.168.1.10",
    "Set the pool of site-80",
    "Enable pool site",
    "Enable member 10.1.0.5:80",
    "Stop draining 10.1.0.5:80",
  ])
    await user.act(label);
  await user.button("Allow tcp:80 from hosts").waitFor();
  await user.page.getByLabel("Steps").scrollIntoViewIfNeeded();
  await user.audit("why");
  await user.act("Allow tcp:80 from hosts");
  await user.sees(/^Served$/);
  assert.equal(shell(`curl -fsS --resolve www.shop.example:80:192.168.1.10 ${SITE}`), "open");

  // The member's health may still change.
  await eventually(async () => {
    await check(user, SITE);
    await user.sees(/^Served$/);
    const messages = json(`why ${SITE}`).steps.map((/** @type {Values} */ step) => step.message);
    assert.deepEqual(await user.page.locator("td[data-title=Detail]").allInnerTexts(), messages);
  });
});

test("an editor starts a stopped instance", async () => {
  writeBootDisk("boot.raw");
  inShop("image import boot.raw --name boot");
  inShop("vm launch boot app --memory 128M --network front --off");
  inShop("lb create app --listen 8080 --member instance:app:80");
  const user = await User.withToken(editorToken);
  await check(user, "192.168.1.10:8080");
  await user.act("Start app");
  await user.sees("app runs on n1");
});
