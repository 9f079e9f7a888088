// Drives the console in headless Chromium. The scenario provides a running cloud, PHOTON and PHOTON_CONFIG.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { after, afterEach } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import axe from "axe-core";
import { chromium } from "playwright-core";

const TIMEOUT_MS = 1000 * Number(process.env.WITHIN ?? 90);
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 375, height: 700 };

/** @param {string} script */
export const shell = (script) => execFileSync("bash", ["-ec", script], { encoding: "utf8", stdio: "pipe" }).trim();
/** @param {string} words */
export const photon = (words) => shell(`"$PHOTON" --timeout-s 60 ${words}`);
/** @param {string} words */
export const json = (words) => JSON.parse(photon(`-o json ${words}`));
/** @type {(name: string, content: string | Buffer, mimeType?: string) => {name: string, mimeType: string, buffer: Buffer}} */
export const file = (name, content, mimeType = "text/plain") => ({ name, mimeType, buffer: Buffer.from(content) });

/**
 * Writes a disk whose boot sector prints `text` on the serial port, and then echoes its input.
 * @type {(path: string, text?: string) => void}
 */
export function writeBootDisk(path, text = "") {
  const print = [...Buffer.from(text)].flatMap((byte) => [0xb0, byte, 0xee]); // mov al, BYTE; out dx, al
  const echo = [
    [0xfb, 0xf4], // sti; hlt
    [0xb2, 0xfd, 0xec, 0xa8, 0x01], // mov dl, LINE_STATUS; in al, dx; test al, DATA_READY
    [0x74, 0xf7], // jz to the sti
    [0xb2, 0xf8, 0xec, 0xee], // mov dl, DATA; in al, dx; out dx, al
    [0xeb, 0xf1], // jmp to the sti
  ];
  const disk = Buffer.alloc(2 ** 20);
  disk.set([0xba, 0xf8, 0x03, ...print, ...echo.flat()]); // mov dx, COM1
  disk.set([0x55, 0xaa], 510);
  writeFileSync(path, disk);
}

export const origin = new URL(photon("console")).origin;

const browser = await chromium.launch({
  executablePath: shell("command -v chromium"),
  args: ["--disable-gpu", "--no-proxy-server"],
});
/** Script errors, policy violations and requests to other origins. */
const problems = /** @type {string[]} */ ([]);
/** The other origins that a test sends the browser to. */
export const foreignOrigins = /** @type {Set<string>} */ (new Set());
after(() => browser.close());
afterEach(async () => {
  for (const context of browser.contexts()) await context.close();
  assert.deepEqual(problems.splice(0), []);
});

/** @type {<T>(check: () => T) => Promise<Awaited<T>>} */
export async function eventually(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(300)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/**
 * Restarts a service of the first node with an edited configuration. Returns what undoes the edit.
 * @type {(service: string, edit: (config: string) => string) => () => void}
 */
export function reconfigure(service, edit) {
  const path = `n1/config/${service}.toml`;
  const original = readFileSync(path, "utf8");
  writeFileSync(path, edit(original));
  process.kill(pidOf(service), "SIGKILL");
  return () => writeFileSync(path, original);
}

/** @param {string} service */
export const pidOf = (service) =>
  Number(
    shell("cat /proc/$SUPERVISOR/task/*/children")
      .split(" ")
      .find((pid) => readFileSync(`/proc/${pid}/comm`, "utf8").trim() === service),
  );

/**
 * Without a context or a data directory, a command that parses fails for that reason alone.
 * @param {string} command
 */
function assertParses(command) {
  if (command.startsWith("aws ")) return;
  const script = command
    .replace(/^photon backup /gm, "$&--data absent ")
    .replace(/^photon /gm, 'PHOTON_CONFIG=absent.toml "$PHOTON" ');
  const { stderr } = spawnSync("bash", ["-c", script], { encoding: "utf8" });
  assert.match(stderr, /no context is set|no cloud|absent is not the data directory/, `${command}\n${stderr}`);
}

/** One user's browser. */
export class User {
  /** @param {import("playwright-core").Page} page */
  constructor(page) {
    this.page = page;
    this.dialog = page.getByRole("dialog");
    /** The command of the form that was submitted last. */
    this.lastCommand = "";
    this.question = page.getByRole("alertdialog");
    /** The interruptions that the last `act` has accepted. */
    this.interruptions = /** @type {string[]} */ ([]);
    this.pendingRequests = new Set();
    page.on("request", (request) => this.pendingRequests.add(request));
    page.on("requestfinished", (request) => this.pendingRequests.delete(request));
    page.on("requestfailed", (request) => this.pendingRequests.delete(request));
  }

  /** @param {string} url */
  static async visit(url) {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: DESKTOP });
    context.setDefaultTimeout(TIMEOUT_MS);
    return User.#open(context, url);
  }

  /** @type {(context: import("playwright-core").BrowserContext, url: string) => Promise<User>} */
  static async #open(context, url) {
    const page = await context.newPage();
    page.on("pageerror", (error) => problems.push(error.stack ?? error.message));
    page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
    page.on("request", (request) => {
      const target = new URL(request.url()).origin;
      if (target !== new URL(url).origin && !foreignOrigins.has(target)) problems.push(request.url());
    });
    await page.goto(url);
    return new User(page);
  }

  static async admin() {
    const user = await User.visit(photon("console"));
    await user.button("Log out").waitFor();
    return user;
  }

  /** @param {string} token */
  static async withToken(token, url = origin) {
    const user = await User.visit(url);
    // A new token takes a moment to reach every process.
    await eventually(async () =>
      assert.ok((await user.page.request.post(`${new URL(url).origin}/session`, { data: { token } })).ok()),
    );
    await user.page.getByLabel("Token").fill(token);
    await user.page.keyboard.press("Enter");
    await user.button("Log out").waitFor();
    return user;
  }

  /** @type {(name: string, password: string) => Promise<User>} */
  static async withPassword(name, password) {
    const user = await User.visit(origin);
    await user.page.getByLabel("Name").fill(name);
    await user.page.getByLabel("Password").fill(password);
    await user.page.keyboard.press("Enter");
    return user;
  }

  /** @param {string} url */
  openTab(url) {
    return User.#open(this.page.context(), url);
  }

  /** @param {string} label */
  async selectProject(label) {
    await this.page.getByLabel("Project", { exact: true }).selectOption({ label });
    await this.page.waitForFunction((name) => document.title.includes(name), label);
  }

  /** Waits until the page has loaded its data again. */
  async settle() {
    await this.page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
    await eventually(async () => {
      await this.page.evaluate(() => new Promise(requestAnimationFrame));
      assert.equal(this.pendingRequests.size, 0);
    });
    await this.page.evaluate(() => new Promise(requestAnimationFrame));
  }

  /** Waits for the page's data, and fails if any could not be loaded. */
  async expectLoaded(name = "") {
    await this.page.locator("[aria-busy=true]").first().waitFor({ state: "detached" });
    assert.deepEqual(await this.page.locator("main .banner[role=alert]").allInnerTexts(), [], name);
  }

  /** The titles of the sections that the menu offers. */
  sections() {
    return this.page.getByLabel("Sections").locator("a[href^='#']").allInnerTexts();
  }

  /** @param {string} section */
  async visitTabs(section) {
    await this.go(section);
    await this.expectLoaded(section);
    for (const tab of await this.page.locator(".tabs a").all()) {
      await tab.click();
      await tab.and(this.page.locator("[aria-current=page]")).waitFor();
      await this.expectLoaded(await tab.innerText());
    }
  }

  /** @param {string} name */
  button(name) {
    return this.page.getByRole("button", { name, exact: true });
  }

  /**
   * A table's row, or the header that holds the buttons of a whole table.
   * @param {string | RegExp} hasText
   */
  row(hasText) {
    return this.page.locator(/^Pool /.test(`${hasText}`) ? ".card > header" : "tbody tr", { hasText }).first();
  }

  /** @param {string | RegExp} text */
  async sees(text) {
    const main = this.page.locator("main");
    await main
      .getByText(text)
      .first()
      .waitFor()
      .catch(async () => assert.fail(`no ${text} in:\n${await main.innerText()}`));
  }

  /** @type {(text: string, tone: Tone) => Promise<void>} */
  async seesBadge(text, tone) {
    const main = this.page.locator("main");
    const badge = main.locator(`.badge.${tone}`).getByText(text, { exact: true }).first();
    await badge.waitFor().catch(async () => assert.fail(`no ${tone} badge ${text} in:\n${await main.innerText()}`));
  }

  /** @type {(section: string, ...links: string[]) => Promise<void>} */
  async go(section, ...links) {
    await this.page.getByLabel("Sections").getByText(section).click();
    await this.page.getByRole("heading", { name: section, level: 1 }).waitFor();
    for (const name of links) await this.follow(name);
  }

  /** @param {string} name */
  async follow(name) {
    await this.page.locator("main").getByRole("link", { name, exact: true }).click();
    await this.page.evaluate(() => new Promise(requestAnimationFrame));
  }

  /** @type {(label: string, input?: Values, row?: string | RegExp) => Promise<void>} */
  async open(label, input = {}, row = undefined) {
    await (row ? this.row(row) : this.page.locator("main")).getByRole("button", { name: label, exact: true }).first().click();
    await this.dialog.waitFor();
    for (const [name, value] of Object.entries(input)) {
      for (const summary of await this.dialog.locator("details:not([open]) > summary").all()) await summary.click();
      const control = this.dialog.getByLabel(name, { exact: typeof value !== "boolean" });
      const type = await control.evaluate((/** @type {HTMLInputElement} */ element) => element.type);
      if (type === "checkbox") await control.setChecked(value);
      else if (type === "file") await control.setInputFiles(value);
      else if (type === "select-one") await control.selectOption(value);
      else await control.fill(`${value}`);
    }
    await this.dialog.locator("[aria-busy=true]").first().waitFor({ state: "detached" });
  }

  /** Checks the command of the open form, and submits the form. */
  async submit() {
    this.lastCommand = await this.dialog.getByLabel("Equivalent command").locator("code").innerText();
    assertParses(this.lastCommand);
    await this.dialog.locator("[type=submit]").click();
  }

  /**
   * Fills in and submits a form, checks its command, and waits for success. Returns the copyable results.
   * @type {(label: string, input?: Values, row?: string | RegExp) => Promise<string[]>}
   */
  async act(label, input, row) {
    await this.open(label, input, row);
    await this.submit();
    this.interruptions = [];
    for (;;) {
      await this.page.waitForFunction(
        () =>
          document.querySelector("[role=alertdialog], dialog :is(.error, .bad)") ||
          !document.querySelector("dialog form, .tasks progress"),
      );
      if (!(await this.question.isVisible())) break;
      this.interruptions.push(...(await this.question.getByRole("listitem").allInnerTexts()));
      await this.question.getByRole("button", { name: "Continue" }).click();
    }
    assert.deepEqual(await this.dialog.locator(".error, .bad").allInnerTexts(), [], label);
    assert.match(await this.page.locator(".tasks [role=status]").innerText(), /^done/);
    const results = await this.dialog.locator("figure code").allInnerTexts();
    if (await this.dialog.isVisible()) await this.button("Close").click();
    return results;
  }

  /** @param {string | RegExp} row */
  async remove(row, label = "Delete", input = {}) {
    await this.act(label, input, row);
    await this.row(row).waitFor({ state: "detached" });
  }

  /** @param {() => Promise<unknown>} start */
  async download(start) {
    const [download] = await Promise.all([this.page.waitForEvent("download"), start()]);
    return readFileSync(await download.path());
  }

  async sessionId() {
    return (await this.page.evaluate(() => localStorage.getItem("session"))) ?? "";
  }

  /**
   * A request with this session that the pages would not make.
   * @type {(method: string, path: string, data?: unknown, headers?: Record<string, string>) => Promise<import("playwright-core").APIResponse>}
   */
  async request(method, path, data, headers) {
    return this.page.request.fetch(origin + path, {
      method,
      data,
      headers: { authorization: `Bearer ${await this.sessionId()}`, ...headers },
    });
  }

  /**
   * Runs axe on a light desktop and a dark phone, and saves a screenshot of each.
   * @param {string} name
   */
  async audit(name) {
    const { page } = this;
    await this.expectLoaded(name);
    if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
    for (const [theme, size] of Object.entries({ dark: PHONE, light: DESKTOP })) {
      await page.setViewportSize(size);
      await page.evaluate((chosen) => (document.documentElement.dataset.theme = localStorage.theme = chosen), theme);
      /** @type {import("axe-core").Result[]} */
      const violations = await page.evaluate(
        "axe.run({ resultTypes: ['violations'], preload: false }).then((result) => result.violations)",
      );
      await page.screenshot({ path: `screenshots/${theme}/${name}.png` });
      for (const { impact, id, nodes } of violations) {
        if (impact === "serious" || impact === "critical") problems.push(`${name}, ${theme}: ${id}: ${nodes[0].html}`);
      }
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth))
        problems.push(`${name} is wider than ${size.width}px`);
    }
  }
}
