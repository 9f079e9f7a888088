// The console lists the same interruptions as the CLI, before it acts.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { photon, User } from "./driver.js";

test("removing the last member names the listener, and can be cancelled", async () => {
  const expected = readFileSync("listed-by-cli", "utf8").trim().split("\n");
  const editor = await User.withToken(photon("token create editor --project default --role editor"));
  await editor.go("Load balancers");
  await editor.follow("web");
  await editor.follow("Members");

  await editor.act("Remove", {}, "198.51.100.7:81");
  assert.deepEqual(editor.interruptions, []);

  await editor.open("Remove", {}, "198.51.100.7:80");
  await editor.submit();
  await editor.question.waitFor();
  await editor.audit("interruptions");
  await editor.question.getByRole("button", { name: "Cancel" }).click();
  await editor.dialog.getByText("Nothing was changed.").waitFor();
  await editor.dialog.getByRole("button", { name: "Cancel" }).click();
  assert.match(photon("lb member list web"), /198\.51\.100\.7/);

  await editor.remove("198.51.100.7:80", "Remove");
  assert.deepEqual(editor.interruptions, expected);
});
