// The History page: diffs of the configuration, the links to it, and an undo that meets a later change.

import type { Page } from "@playwright/test";
import { choose, confirmDialog, expect, expectAccessible, logIn, test, visit } from "../support/test";

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const changes = (page: Page) => page.getByRole("list", { name: "History" }).locator("> li");
const openHistory = (page: Page) => page.getByRole("main").getByRole("link", { name: "History" }).click();
const rule = (capability: string) => `path "secret/data/undone/*" {\n  capabilities = ["${capability}"]\n}\n`;

test("a policy's change has a diff, and its undo stops at a later change", async ({ page, cluster }) => {
  const path = "sys/policies/acl/undone";
  for (const capability of ["read", "update", "delete"]) await cluster.vault(path, { policy: rule(capability) });
  await logIn(page, cluster, "ada", "/access/policies?name=undone");
  await openHistory(page);
  await expect(changes(page)).toHaveCount(3);
  await changes(page).nth(1).locator("summary").click();
  await expect(changes(page).nth(1).locator(".removed, .added")).toHaveText([/"read"/, /"update"/]);
  await expectAccessible(page);
  await button(page, "Undo").click();
  await expect(page.getByRole("dialog")).toContainText("Changed since");
  await expect(page.getByRole("dialog").getByRole("button", { name: "Undo" })).toBeDisabled();

  await page.getByRole("link", { name: "Show that change" }).click();
  await expect(changes(page).locator(".removed, .added")).toHaveText([/"update"/, /"delete"/]);
  await button(page, "Undo").click();
  await expect(page.getByRole("list", { name: "Plan" }).locator(".added")).toHaveText(/"update"/);
  await confirmDialog(page, "Undo");
  expect((await cluster.vault(path)).data.policy).toBe(rule("update"));
});

test("an undo executes only the plan that was shown", async ({ page, cluster }) => {
  await cluster.shell("printf 'A=1\\nB=1\\n' | conclave import env - --prefix replanned/");
  await cluster.shell("printf 'A=2\\nB=2\\n' | conclave import env - --prefix replanned/");
  await logIn(page, cluster, "ada", "/history?mount=secret/&prefix=replanned/");
  await changes(page).first().locator("summary").click();
  await button(page, "Undo").click();
  const [dialog, plan] = [page.getByRole("dialog"), page.getByRole("list", { name: "Plan" }).getByRole("listitem")];
  await expect(plan).toHaveCount(2);
  await cluster.put("replanned/B", "3");
  await dialog.getByRole("button", { name: "Undo" }).click();
  await expect(plan).toHaveText([/replanned\/A/]);
  expect(String(await cluster.get("replanned/A"))).toBe("2");

  await page.getByLabel("undo the rest").check();
  await dialog.getByRole("button", { name: "Undo" }).click();
  await expect.poll(async () => String(await cluster.get("replanned/A"))).toBe("1");
  expect(String(await cluster.get("replanned/B"))).toBe("3");
});

test("each object links to its own changes", async ({ page, cluster }) => {
  const entity = (await cluster.vault("identity/entity", { name: "linked-person" })).data.id;
  const group = (await cluster.vault("identity/group", { name: "linked-group", member_entity_ids: [entity] })).data.id;
  await cluster.vault("auth/approle/role/linked-role", { token_ttl: 60 });
  await cluster.vault("sys/mounts/linked-mount", { type: "kv-v2" });
  await cluster.vault("sys/namespaces/linked-namespace", {});
  await cluster.put("linked-secret", "x");
  await logIn(page, cluster, "root");
  for (const [name, path, menu] of [
    ["linked-secret", "/secrets/secret/linked-secret"],
    ["linked-group", `/access/groups?group=${group}`],
    ["linked-role", "/access/auth?mount=auth/approle/&role=linked-role"],
    ["linked-mount", "/access/mounts", "Actions for linked-mount"],
    ["linked-namespace", "/access/namespaces", "Actions for linked-namespace"],
  ] as const) {
    await visit(page, path);
    await (menu ? choose(page, menu, "History") : openHistory(page));
    await expect(changes(page).locator("summary")).toHaveText([new RegExp(name)]);
  }
  await visit(page, `/people/person?id=${entity}`);
  await button(page, "History").click();
  await expect(changes(page).locator("summary")).toHaveText([/linked-person/]);

  for (const path of ["sys/mounts/linked-mount", "sys/namespaces/linked-namespace", "auth/approle/role/linked-role"]) {
    await cluster.vault(path, undefined, { method: "DELETE" });
  }
  for (const path of [`group/id/${group}`, `entity/id/${entity}`]) {
    await cluster.vault(`identity/${path}`, undefined, { method: "DELETE" });
  }
});

test("a user without audit is told what is hidden, and gaps are named", async ({ page, cluster }) => {
  await page.route(/history\/list$/, async (route) => {
    const gaps = [{ cause: "age", message: "older changes were removed" }];
    await route.fulfill({ json: { changes: [], next: null, gaps, is_restricted: false } });
  });
  await logIn(page, cluster, "linus", "/history");
  await expect(page.getByText("Older changes were removed.")).toBeVisible();
  await page.unroute(/history\/list$/);
  await visit(page, "/history?mount=secret/&prefix=dev/");
  await expect(page.getByText("Without the audit permission")).toBeVisible();
  await expect(changes(page).first()).toContainText("Author not shown");
});

test("a rollback skips a version that was only staged", async ({ page, cluster }) => {
  await cluster.put("skipped", "1");
  await cluster.put("skipped", "2", { activate: false });
  await cluster.put("skipped", "3");
  await logIn(page, cluster, "ada", "/secrets/secret/skipped");
  await choose(page, "More actions", "Roll back to version 1");
  await confirmDialog(page, "Roll back");
  expect(String(await cluster.get("skipped"))).toBe("1");
});

test("a rollback reads all of history, also under a former name", async ({ page, cluster }) => {
  await cluster.put("former", "1");
  await cluster.put("former", "2", { activate: false });
  await cluster.put("former", "3");
  // More changes than one page has.
  for (let count = 0; count < 55; count++) {
    await cluster.native("store/metadata", { secret: "former", edit: { description: `${count}` } });
  }
  await cluster.native("store/move", { secret: "former", to: "renamed" });
  await logIn(page, cluster, "ada", "/secrets/secret/renamed");
  await choose(page, "More actions", "Roll back to version 1");
  await confirmDialog(page, "Roll back");
  expect(String(await cluster.get("renamed"))).toBe("1");
});
