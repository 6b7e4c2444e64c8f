// A directory as an editor: reading, files, selections, permissions and failures.

import { readFileSync } from "node:fs";
import { add, button, change, field, fill, readCount, reviewed, select, upload, valuesIn } from "../support/editor";
import { choose, confirmDialog, expect, expectAccessible, logIn, submitLogin, test, visit } from "../support/test";

test("a failed save names what was not saved, and keeps it", async ({ page, cluster }) => {
  await fill(cluster, "partial/", { db: '{"user":"a","password":"a"}', doomed: "1", fine: "1" });
  await logIn(page, cluster, "ada", "/secrets/secret/partial/");
  await button(page, "Edit db").click();
  await page.getByLabel("Value of field 2").fill("mine");
  await confirmDialog(page, "Apply");
  await change(page, "fine", "2");
  await add(page, "raced", "mine");
  await choose(page, "Actions for doomed", "Destroy");
  await button(page, "Review").click();
  await expect(button(page, "Save 4 changes")).toBeDisabled();
  await page.getByLabel("Type destroy").fill("destroy");
  const theirs = { db: '{"user":"theirs","password":"a"}', doomed: "theirs", raced: "theirs" };
  await fill(cluster, "partial/", theirs);
  await button(page, "Save 4 changes").click();
  await expect(page.getByRole("alert")).toContainText("1 saved, 3 not saved");
  await expect(reviewed(page)).toHaveText([
    /db.*changed while/,
    /raced.*already exists/,
    /doomed.*changed while/,
    "Changedfine",
  ]);
  await expectAccessible(page);
  expect(await valuesIn(cluster, "partial/")).toEqual({ ...theirs, fine: "2" });

  await confirmDialog(page, "Back");
  await expect(field(page, "Value of new secret 1")).toHaveValue("mine");
  await button(page, "Review").click();
  await button(page, "Load its current state: db").click();
  await expect(reviewed(page).first()).not.toContainText("Not saved");
  for (const name of ["raced", "doomed"]) await button(page, `Leave out ${name}`).click();
  await confirmDialog(page, "Save 1 change");
  expect(await valuesIn(cluster, "partial/")).toEqual({
    ...theirs,
    db: '{"user":"theirs","password":"mine"}',
    fine: "2",
  });
});

test("a save without a response is unknown, and the rest is not sent", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada", "/secrets/secret/lost/");
  await button(page, "Upload").waitFor();
  await upload(page, ".env", "A=1\nB=1\nC=1\nD=1\nE=1\n");
  await button(page, "Review").click();
  await page.route(/store\/put$/, (route) => route.abort());
  await button(page, "Save 5 changes").click();
  await expect(page.getByRole("alert")).toContainText("0 saved, 1 not saved, 4 unknown");
  await page.unroute(/store\/put$/);
  await confirmDialog(page, "Save 5 changes");
  expect(Object.keys(await valuesIn(cluster, "lost/"))).toEqual([..."ABCDE"]);
});

test("values are read on request, and a limited one only on its own", async ({ page, cluster }) => {
  await fill(cluster, "masks/", { binary: Buffer.from([255, 0]), fields: '{"password":"hunter2"}', plain: "hunter3" });
  const { secret_key, project_id } = cluster.info.scaleway;
  const scaleway = (path: string, body: object) =>
    cluster.send(`/secret-manager/v1beta1/regions/fr-par/${path}`, body, { headers: { "X-Auth-Token": secret_key } });
  const ephemeral_policy = { expires_once_accessed: true, action: "disable" };
  const { body } = await scaleway("secrets", { project_id, name: "once", path: "/masks", ephemeral_policy });
  await scaleway(`secrets/${body.id}/versions`, { data: btoa("only once") });

  await logIn(page, cluster, "ada", "/secrets/secret/masks/");
  await button(page, "Copy plain").click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe("hunter3");
  expect(await page.content()).not.toContain("hunter");
  await button(page, "Reveal all").click();
  await expect(page.getByText("once: Its reads are limited")).toBeVisible();
  await expect(page.locator(".value-cell")).toHaveText(["Binary, 2 B", "1 field", /•/, "hunter3"]);
  expect(await readCount(cluster, "masks/*")).toBe(3);
  await expectAccessible(page);
  await button(page, "Mask all").click();
  await button(page, "Reveal fields").click();
  await button(page, "Reveal password").click();
  await expect(page.getByText("hunter2")).toBeVisible();
  await confirmDialog(page, "Close");
  expect(await page.content()).not.toContain("hunter");
  await button(page, "Reveal once").click();
  await confirmDialog(page, "Use the last read");
  await expect(page.getByText("only once")).toBeVisible();

  await button(page, "Download").click();
  await button(page, "Download 4 values").click();
  await expect(page.getByRole("alert")).toContainText("cannot hold binary (binary data)");
});

test("a download uploads without a change, and YAML stays as typed", async ({ page, cluster }) => {
  const values = { JSON: '{ "a": 1.0 }', LINES: "a\nb\n", QUOTE: "it's" };
  await fill(cluster, "files/", values);
  await logIn(page, cluster, "ada", "/secrets/secret/files/");
  for (const format of ["JSON", ".env"]) {
    await button(page, "Download").click();
    await page.getByRole("radio", { name: format }).check();
    const [download] = await Promise.all([page.waitForEvent("download"), confirmDialog(page, "Download 3 values")]);
    await page.reload();
    await button(page, "Upload").waitFor();
    await upload(page, download.suggestedFilename(), readFileSync(await download.path()));
    await button(page, "Review").click();
    await confirmDialog(page, "Save 3 changes");
    await expect(page.getByText("0 changes saved. 3 secrets already had that value.").last()).toBeVisible();
  }
  await upload(page, "more.yaml", "A: no\nB: 0123\nsub/C: 1e3\n");
  await button(page, "Review").click();
  await confirmDialog(page, "Save 3 changes");
  expect(await valuesIn(cluster, "files/")).toEqual({ ...values, A: "no", B: "0123", "sub/C": "1e3" });
});

test("a selection takes whole directories, and leaves out what is not allowed", async ({ page, cluster }) => {
  await fill(cluster, "picked/", { a: "1", locked: "1", "sub/b": "1", "sub/deep/c": "1" });
  const { token } = await cluster.createToken(`
    path "secret/+/picked/*" { capabilities = ["create", "read", "update", "delete", "list"] }
    path "secret/+/picked/locked" { capabilities = ["read"] }`);
  const since_ms = Date.now();
  await logIn(page, cluster, { token }, "/secrets/secret/picked/");
  await select(page, "sub/");
  await button(page, "Move").click();
  await field(page, "New directory").fill("picked/other");
  await confirmDialog(page, "Apply");
  await button(page, "Review").click();
  await expect(page.getByText("It is unknown who still uses the old names")).toBeVisible();
  await confirmDialog(page, "Save 2 changes");
  expect(Object.keys(await valuesIn(cluster, "picked/"))).toEqual(["a", "locked", "other/b", "other/deep/c"]);

  await select(page, "all rows");
  await button(page, "Delete").click();
  await expect(page.getByText("picked/locked: You may not delete it.")).toBeVisible();
  await button(page, "Review").click();
  await confirmDialog(page, "Save 3 changes");
  expect(await valuesIn(cluster, "picked/")).toEqual({ locked: "1" });
  expect(await cluster.audit({ secret: "picked/*", outcome: "denied", since_ms })).toEqual([]);
});

test("a toast does not cover the save bar at the end of a directory", async ({ page, cluster }) => {
  await fill(cluster, "toasted/", { a: "1", b: "1" });
  await page.setViewportSize({ width: 1100, height: 480 });
  await logIn(page, cluster, "ada", "/secrets/secret/toasted/");
  await change(page, "a", "2");
  await button(page, "Copy b").click();
  await page.evaluate(() => scrollTo(0, document.documentElement.scrollHeight));
  const [toast, review] = [await page.locator(".toast").boundingBox(), await button(page, "Review").boundingBox()];
  expect(toast && review && review.y - toast.y - toast.height).toBeGreaterThan(0);
});

test("a KV v1 directory warns that it keeps no versions", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/flat", { type: "kv", options: { version: "1" } });
  for (const name of ["a", "b"]) await cluster.vault(`flat/${name}`, { key: "old" });
  await logIn(page, cluster, "root", "/secrets/flat/");
  await button(page, "Edit a").click();
  await page.getByLabel("Value of field 1").fill("new");
  await confirmDialog(page, "Apply");
  await select(page, "b");
  await expect(button(page, "Delete")).toHaveCount(0);
  await button(page, "Destroy").click();
  await expect(page.getByText("2 unsaved changes")).toBeVisible();
  await button(page, "Review").click();
  await expect(page.getByText("Saving destroys the current values")).toBeVisible();
  await page.getByLabel("Type destroy").fill("destroy");
  await confirmDialog(page, "Save 2 changes");
  expect((await cluster.vault("flat/a")).data).toEqual({ key: "new" });
  expect((await cluster.send("/v1/flat/b")).status).toBe(404);
  await cluster.vault("sys/mounts/flat", undefined, { method: "DELETE" });
});

test("edits outlast a search and the session, and leaving asks first", async ({ page, cluster }) => {
  await cluster.put("kept/a", "1");
  const user = await cluster.createToken();
  await logIn(page, cluster, user, "/secrets/secret/kept/");
  await change(page, "a", "my-draft");
  await page.getByRole("searchbox").fill("kept");
  await page.getByRole("table", { name: "Matches" }).getByRole("cell").nth(1).click();
  await confirmDialog(page, "Cancel");
  await page.getByRole("searchbox").clear();
  // The address follows the search after a pause, and the next login returns to it.
  await expect(page).toHaveURL(/kept\/$/);
  await expect(field(page, "Value of a")).toHaveValue("my-draft");

  await cluster.vault("auth/token/revoke-accessor", { accessor: user.accessor });
  await page.evaluate(() => dispatchEvent(new Event("focus")));
  await expect(page.getByText("This tab keeps your unsaved changes")).toBeVisible();
  await submitLogin(page, cluster, "root");
  await expect(field(page, "Value of a")).toHaveValue("my-draft");
  await page.getByRole("link", { name: "a", exact: true }).click();
  await confirmDialog(page, "Discard");
  await visit(page, "/secrets/secret/kept/");
  await expect(button(page, "Edit a")).toBeVisible();
});

test("a new row with the name of a listed secret is marked before the review", async ({ page, cluster }) => {
  await fill(cluster, "taken/", { old: "1" });
  await logIn(page, cluster, "ada", "/secrets/secret/taken/");
  await expect(button(page, "Edit old")).toBeVisible();
  await add(page, "old", "2");
  await expect(page.getByText("A secret with this name already exists.")).toBeVisible();
});
