// The Reports page, and the History, Consumers and Access tabs of a secret.

import { readFileSync } from "node:fs";
import type { Page } from "@playwright/test";
import { expect, expectAccessible, logIn, test } from "../support/test";

const rows = (page: Page, table: string) => page.getByRole("table", { name: table }).locator("tbody tr");

async function downloadCsv(page: Page): Promise<string> {
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "CSV" }).click();
  return readFileSync(await (await download).path(), "utf8");
}

test("the exposure checklist checks off a secret once it is rotated", async ({ page, cluster }) => {
  const { token, accessor } = await cluster.createToken('path "secret/data/exposed/*" { capabilities = ["read"] }');
  for (const name of ["exposed/a", "exposed/<b>b</b>"]) {
    await cluster.put(name, "old");
    await cluster.native("store/get", { secrets: [{ name }] }, { token });
  }
  await logIn(page, cluster, "ada", "/reports");
  await page.getByLabel("Identity").fill(token);
  await page.keyboard.press("Enter");
  await expect(page.getByText("This looks like a credential")).toBeVisible();
  expect(page.url()).not.toContain(token);
  await page.getByLabel("Identity").fill(accessor);
  await page.keyboard.press("Enter");
  const checklist = rows(page, "Rotation checklist");
  await expect(checklist).toHaveText([/To rotate:exposed\/<b>b<\/b>Still active/, /To rotate:exposed\/aStill active/]);

  await cluster.put("exposed/<b>b</b>", "new");
  await page.getByRole("button", { name: "Run again" }).click();
  await expect(checklist).toHaveText([/To rotate:exposed\/a/, /Done:exposed\/<b>b<\/b>Replaced/]);
  await expect(page.getByText("1 of 2 done")).toBeVisible();
  await expectAccessible(page);
  expect(await downloadCsv(page)).toBe(await cluster.shell(`conclave report exposure ${accessor} --format csv`));
  await checklist.first().getByRole("link").click();
  await expect(page).toHaveURL(/\/ui\/secrets\/secret\/exposed\/a$/);
});

test("the checklist keeps a secret open while an exposed field is unchanged", async ({ page, cluster }) => {
  const { token, accessor } = await cluster.createToken('path "secret/data/partly/*" { capabilities = ["read"] }');
  const put = (host: string, password: string) => cluster.put("partly/db", JSON.stringify({ host, password }));
  await put("a", "hunter2");
  await cluster.native("store/get", { secrets: [{ name: "partly/db" }] }, { token });
  await put("b", "hunter2");
  await logIn(page, cluster, "ada", `/reports/exposure?identity=${accessor}`);
  const checklist = rows(page, "Rotation checklist");
  await expect(checklist).toHaveText([/To rotate:partly\/dbPartly replacedpassword/]);
  await expect(page.getByText("0 of 1 done")).toBeVisible();
  expect(await downloadCsv(page)).toBe(await cluster.shell(`conclave report exposure ${accessor} --format csv`));

  await put("b", "new");
  await page.getByRole("button", { name: "Run again" }).click();
  await expect(checklist).toHaveText([/Done:partly\/dbReplaced/]);
});

test("an auditor who may not read a secret cannot check it off", async ({ page, cluster }) => {
  const { token, accessor } = await cluster.createToken('path "secret/data/unread/*" { capabilities = ["read"] }');
  await cluster.put("unread/db", "old");
  await cluster.native("store/get", { secrets: [{ name: "unread/db" }] }, { token });
  await cluster.put("unread/db", "new");
  await logIn(page, cluster, "grace", `/reports/exposure?identity=${accessor}`);
  await expect(rows(page, "Rotation checklist")).toHaveText([/To rotate:unread\/dbUnknown: no read access/]);
});

test("a report without its summary is shown as an error, not as a result", async ({ page, cluster }) => {
  await page.route("**/reports/exposure", async (route) => {
    const lines = (await (await route.fetch()).text()).trimEnd().split("\n");
    await route.fulfill({ body: `${lines.slice(0, -1).join("\n")}\n` });
  });
  await logIn(page, cluster, "grace", "/reports/exposure?identity=role:checkout");
  await expect(page.getByRole("alert")).toContainText("The report was interrupted");
  await expect(page.getByRole("table")).toHaveCount(0);
  await page.unrouteAll();
  await page.getByRole("button", { name: "Try again" }).click();
  await expect(rows(page, "Rotation checklist").filter({ hasText: "payments//prod/gateway" })).toBeVisible();
});

test("the stale report lists overdue and expiring secrets, by mount and finding", async ({ page, cluster }) => {
  await expect.poll(() => cluster.shell("conclave report stale")).toContain("rotation_overdue");
  await logIn(page, cluster, "grace", "/reports/stale");
  const findings = rows(page, "Findings");
  await expect(findings.first()).toContainText("prod/checkout/session-keyRotation overdue");
  await page.getByRole("combobox", { name: "Mount" }).selectOption("platform/");
  await page.getByRole("combobox", { name: "Finding" }).selectOption("expiring");
  await page.reload();
  await expect(findings).toHaveText([/platform\/\/vendor\/support-loginExpiring/]);
  expect(await downloadCsv(page)).toBe(await cluster.shell("conclave report stale --mount platform --format csv"));
});

test("a secret's tabs show its history, its consumers and who has access", async ({ page, cluster }) => {
  await logIn(page, cluster, "grace", "/secrets/secret/prod/checkout/database");
  const openTab = (name: string) =>
    page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click();
  await openTab("Activity");
  const history = page.getByRole("list", { name: "Activity" }).getByRole("listitem");
  await expect(history.filter({ hasText: "role:reporting read version 3" })).toHaveCount(1);
  await page.getByRole("radio", { name: "Changes" }).check();
  await expect(history.filter({ hasText: "user:ada wrote version" })).toHaveCount(4);
  await expect(history.filter({ hasText: " read " })).toHaveCount(0);
  await page.getByRole("radio", { name: "Denied" }).check();
  await history.filter({ hasText: "user:linus tried to read" }).last().getByRole("button").click();
  await expect(page.getByRole("dialog")).toContainText("userpass at auth/userpass/");
  await page.keyboard.press("Escape");

  await openTab("Consumers");
  await expect(rows(page, "Consumers").filter({ hasText: "role:reporting" })).toContainText("v3 · not active");
  await expect(rows(page, "Consumers").filter({ hasText: "role:checkout" })).toContainText("v4 · active");

  await openTab("Access");
  const permissionsOf = (table: string, who: string) =>
    rows(page, table)
      .filter({ has: page.getByText(who, { exact: true }) })
      .getByRole("img")
      .evaluateAll((marks) => marks.map((mark) => mark.ariaLabel));
  await expect.poll(() => permissionsOf("Applications", "checkout")).toEqual(["Yes", "No", "No"]);
  // Her user and all her tokens share one row.
  expect(await permissionsOf("People", "ada")).toEqual(["Yes", "Yes", "Yes"]);
  expect(await permissionsOf("People", "linus")).toEqual([]);
  await page.getByRole("button", { name: /^ada/ }).click();
  await expect(page.getByRole("dialog")).toContainText("user:ada");
  await expect(page.getByRole("dialog")).toContainText("token:userpass-ada");
  await expectAccessible(page);
});

test("the tabs of a secret whose name has an asterisk show no other secret", async ({ page, cluster }) => {
  for (const name of ["starred/*", "starred/other"]) await cluster.put(name, "1");
  await cluster.get("starred/other");
  await logIn(page, cluster, "grace", "/secrets/secret/starred/*?tab=history");
  await expect(page.getByRole("list", { name: "Activity" }).getByRole("listitem")).toHaveText([/wrote version 1/]);
  await page.getByRole("link", { name: "Consumers" }).click();
  await expect(page.getByText("No consumers")).toBeVisible();
});
