// Times lists and searches with 1,000 instances. Writes lines of a name and microseconds to the file `figures`.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { test } from "node:test";

import { photon, User, writeBootDisk } from "./driver.js";

const INSTANCES = 1000;
const ROUNDS = 9;

/** @param {User} user */
async function createInstances(user) {
  writeBootDisk("boot.raw");
  photon("image import boot.raw --name boot");
  photon("net create large --subnet 10.8.0.0/21");
  for (let number = 1; number <= INSTANCES; number++) {
    const request = { name: `web-${number}`, image: "boot", memory_mib: 16, stays_off: true, interfaces: [{ network: "large" }] };
    const response = await user.request("POST", "/api/photon.plasmavmc.v1.Instances/CreateInstance", request);
    assert.ok(response.ok(), await response.text());
  }
}

/**
 * Records the median time from an input event until the page contains `text`.
 * @type {(user: User, name: string, event: string, text: string, steps: {prepare: () => Promise<void>, act: () => Promise<void>}) => Promise<void>}
 */
async function measure(user, name, event, text, { prepare, act }) {
  const timesMs = [];
  for (let round = 0; round < ROUNDS; round++) {
    await prepare();
    await user.settle();
    assert.ok(!(await user.page.locator("main").innerText()).includes(text), `${name} starts with its result`);
    const timer = await user.page.evaluateHandle(startTimer, { event, text });
    await act();
    timesMs.push(await timer.evaluate(({ elapsedMs }) => elapsedMs));
  }
  appendFileSync("figures", `${name} ${Math.round(1000 * timesMs.toSorted((a, b) => a - b)[ROUNDS >> 1])}\n`);
}

/**
 * Runs in the page.
 * @type {(until: {event: string, text: string}) => {elapsedMs: Promise<number>}}
 */
function startTimer({ event, text }) {
  let startMs = 0;
  document.addEventListener(event, () => (startMs = performance.now()), { capture: true, once: true });
  const elapsedMs = new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if (!document.querySelector("main")?.textContent?.includes(text)) return;
      observer.disconnect();
      resolve(performance.now() - startMs);
    });
    observer.observe(document.body, { childList: true, characterData: true, subtree: true });
  });
  return { elapsedMs };
}

test("lists and searches of 1,000 instances are timed", async () => {
  const user = await User.admin();
  await createInstances(user);
  const { page } = user;

  await measure(user, "list", "click", "of 1,000", { prepare: () => user.go("DNS"), act: () => user.go("Instances") });
  await measure(user, "search", "input", "web-777", {
    prepare: () => page.getByRole("searchbox").fill(""),
    act: () => page.getByRole("searchbox").fill("web-777"),
  });
  await page.getByRole("searchbox").fill("");
  await measure(user, "sort", "click", "web-999", {
    prepare: () =>
      user
        .button("Node")
        .click()
        .then(() => user.button("Name").click()),
    act: () => user.button("Name").click(),
  });
  await measure(user, "find", "keydown", "web-777instance", {
    prepare: () => user.go("DNS").then(() => page.getByLabel("Find a resource").fill("web-777")),
    act: () => page.keyboard.press("Enter"),
  });
});
