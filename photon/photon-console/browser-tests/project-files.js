// The console marks what a project file manages.

import assert from "node:assert/strict";
import { test } from "node:test";

import { photon, User } from "./driver.js";

test("a file's resources are marked, and its keys have their names", async () => {
  const editor = await User.withToken(photon("token create editor --project default --role editor"));
  await editor.go("Networks", "Networks");
  await editor.row("back").getByText("in file store").waitFor();
  assert.doesNotMatch(await editor.row("manual").innerText(), /in file/);

  await editor.go("Storage");
  await editor.row("media").getByText("in file store").waitFor();
  await editor.follow("media");
  await editor.sees("The project file store manages this");
  await editor.audit("managed-bucket");
  await editor.go("Storage", "Access keys");
  await editor.row("uploads").getByText("in file store").waitFor();
});
