// Usage charts. The scenario has made the instance `web` and its load balancer busy before any page is opened.

import assert from "node:assert/strict";
import { test } from "node:test";

import { eventually, shell, User } from "./driver.js";

/** @type {(user: User, title: string) => import("playwright-core").Locator} */
const card = (user, title) => user.page.locator(".card", { has: user.page.getByRole("heading", { name: title, exact: true }) });

/**
 * Moves the pointer back from the end of a chart, until the legend shows the first line above `threshold`.
 * @type {(user: User, title: string, threshold: number) => Promise<void>}
 */
async function expectValueAbove(user, title, threshold) {
  await user.settle();
  const area = card(user, title).locator(".u-over");
  await area.scrollIntoViewIfNeeded();
  const { x, y, width, height } = (await area.boundingBox()) ?? assert.fail(`${title} is not visible`);
  for (let offset = width; offset > 0.75 * width; offset--) {
    await user.page.mouse.move(x + offset, y + height / 2);
    if (parseFloat(await card(user, title).locator(".legend b").first().innerText()) > threshold) return;
  }
  assert.fail(`${title} has no recent value above ${threshold}`);
}

test("an instance's page has its configuration, and charts of what it did earlier", async () => {
  const user = await User.admin();
  await user.go("Instances", "Usage");
  await user.row(/web.*n1.*%.*MiB/).waitFor();
  await user.audit("usage-list");
  await user.follow("web");
  await user.expectLoaded();
  await user.audit("usage-instance");
  await user.page.getByLabel("Statistic").selectOption("Peak");
  await user.page.getByLabel("Range").selectOption("Last month");
  await expectValueAbove(user, "CPU", 40);
  await user.audit("usage-instance-month");

  await user.follow("Summary");
  const configuration = card(user, "Configuration");
  await eventually(async () => assert.match(await configuration.innerText(), /Image\s+small\s+CD\s+–\s+Networks\s+default/));
  await eventually(async () => assert.match(await configuration.innerText(), /Security groups\s+default/));
});

test("the charts of nodes and load balancers start with their history", async () => {
  const user = await User.admin();
  await user.page.getByLabel("Range").waitFor();
  await user.expectLoaded();
  await expectValueAbove(user, "CPU usage", 0);
  await user.audit("usage-overview");
  await user.follow("n1");
  await user.sees("Disk space");
  await user.audit("usage-node");

  await user.go("Load balancers", "web");
  await user.sees("Requests per second");
  await user.audit("usage-balancer");
  await user.page.getByLabel("Statistic").selectOption("Peak");
  await user.page.getByLabel("Range").selectOption("Last day");
  await expectValueAbove(user, "Requests per second", 1);
});

test("a member of another project sees no usage", async () => {
  const user = await User.withToken(shell("cat other.token"));
  await user.go("Instances", "Usage");
  await user.sees("An instance appears here");
});
