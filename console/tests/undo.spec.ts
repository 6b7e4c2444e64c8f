// A directory's edits, from the review to their undo. The tests of each page are in `pages`.

import { add, button, change, field, fill, readCount, reviewed, valuesIn } from "./support/editor";
import { choose, confirmDialog, expect, expectAccessible, logIn, test } from "./support/test";

test("several edits are one review and one change, which History undoes", async ({ page, cluster }) => {
  const before = { CHANGED: "hunter2", DELETED: "d", MOVED: "m" };
  await fill(cluster, "one-change/", before);
  await logIn(page, cluster, "ada", "/secrets/secret/one-change/");
  await button(page, "Reveal CHANGED").waitFor();
  expect(await readCount(cluster, "one-change/*")).toBe(0);
  await cluster.get("one-change/MOVED");

  await change(page, "CHANGED", "hunter3");
  await add(page, "ADDED", "a");
  await choose(page, "Actions for DELETED", "Delete");
  await button(page, "Reveal MOVED").click();
  await choose(page, "Actions for MOVED", "Move");
  await field(page, "New name").fill("one-change/RENAMED");
  await confirmDialog(page, "Apply");
  await expectAccessible(page);
  await button(page, "Review").click();
  await expect(reviewed(page)).toHaveText([/^ChangeCHANGED/, /^AddADDED/, /^DeleteDELETED/, /^Move.*RENAMED/]);
  const consumers = page.getByRole("list", { name: "Consumers" }).getByRole("listitem");
  await expect(consumers).toHaveText([/one-change\/MOVED/]);
  await expect(page.getByRole("dialog")).not.toContainText("hunter");
  await expectAccessible(page);
  expect(await valuesIn(cluster, "one-change/")).toEqual(before);
  await confirmDialog(page, "Save 4 changes");
  expect(await valuesIn(cluster, "one-change/")).toEqual({ ADDED: "a", CHANGED: "hunter3", RENAMED: "m" });

  await page.getByRole("main").getByRole("link", { name: "History" }).click();
  const changes = page.getByRole("list", { name: "History" }).locator("> li");
  await expect(changes).toHaveCount(4);
  await changes.first().getByText("and 3 more").click();
  await button(page, "Compare v1 with v2").click();
  await button(page, "Reveal all").click();
  await expect(page.locator(".diff li")).toHaveText([/hunter2/, /hunter3/]);
  await button(page, "Undo").click();
  await expect(page.getByRole("list", { name: "Plan" }).getByRole("listitem")).toHaveCount(4);
  await expectAccessible(page);
  await confirmDialog(page, "Undo");
  expect(await valuesIn(cluster, "one-change/")).toEqual(before);
  await expect(changes).toHaveCount(5);
});
