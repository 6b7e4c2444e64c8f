// The Audit page: filters, the histogram, the live tail, proofs and exports.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import type { Cluster } from "../support/cluster";
import { expect, expectAccessible, logIn, settle, test, visit } from "../support/test";

const rows = (page: Page) => page.getByRole("table", { name: "Audit entries" }).locator("tbody tr");
const listedIds = (page: Page) =>
  page.locator("[data-entry]").evaluateAll((cells) => cells.map((cell) => cell.getAttribute("data-entry")));

/** Downloads an export into the cluster's directory, and returns the commands that the dialog shows for it. */
async function downloadExport(page: Page, cluster: Cluster, format: string, file: string): Promise<string[]> {
  await page.getByRole("button", { name: "Export", exact: true }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("radio", { name: format }).check();
  const download = page.waitForEvent("download");
  await dialog.getByRole("button", { name: "Download" }).click();
  await (await download).saveAs(join(cluster.directory, file));
  await expect(dialog).toContainText("Downloaded");
  return dialog.locator(".cli-line").allTextContents();
}

test("filters are kept in the URL, and select the entries and the histogram", async ({ page, cluster }) => {
  await cluster.put("audit-filters/a", "1");
  await cluster.put("audit-filters/b", "1");
  await cluster.get("audit-filters/a");
  const { token } = await cluster.createToken('path "unrelated" { capabilities = ["read"] }');
  expect((await cluster.send("/v1/secret/data/audit-filters/b", undefined, { token })).status).toBe(403);

  await logIn(page, cluster, "grace", "/audit");
  await page.getByRole("searchbox", { name: "Secret" }).fill("audit-filters/*");
  await page.keyboard.press("Enter");
  await expect(rows(page)).toHaveCount(4);
  await expect(page.locator(".plot-key")).toHaveText(["Done3", "Failed0", "Denied1"]);
  await page.getByRole("combobox", { name: "Action" }).selectOption("get");
  await page.getByRole("combobox", { name: "Outcome" }).selectOption("denied");
  await expect(page).toHaveURL(/\/ui\/audit\?secret=audit-filters\/\*&action=get&outcome=denied$/);
  await page.reload();
  await expect(rows(page)).toHaveText([/audit-filters\/b.*denied/]);

  await page.getByRole("button", { name: "CLI" }).click();
  const listed = await cluster.shell((await page.locator(".cli-line").first().textContent()) ?? "");
  expect(listed.trim().split("\n").slice(1)).toEqual([expect.stringMatching(/audit-filters\/b.*denied/)]);
  await page.keyboard.press("Escape");
  await page.goBack();
  await expect(rows(page)).toHaveCount(2);

  await test.step("dragging across the histogram narrows the period", async () => {
    await settle(page);
    const plot = await page.locator(".u-over").boundingBox();
    if (!plot) throw new Error("the histogram is not visible");
    await page.mouse.move(plot.x + plot.width / 4, plot.y + 20);
    await page.mouse.down();
    await page.mouse.move(plot.x + plot.width / 2, plot.y + 20, { steps: 4 });
    await page.mouse.up();
    await expect(page).toHaveURL(/since=.*until=/);
    const query = new URL(page.url()).searchParams;
    expect(Date.parse(query.get("until") ?? "")).toBeGreaterThan(Date.parse(query.get("since") ?? ""));
    await expect(page.getByRole("combobox", { name: "Period" })).toHaveValue("custom");
    await page.getByRole("textbox", { name: "Since" }).fill("2020-01-01");
    await page.getByRole("textbox", { name: "Until" }).fill("2020-01-02 12:00");
    await page.keyboard.press("Enter");
    await expect(page.getByText("No entries match")).toBeVisible();
    await expectAccessible(page);
  });

  await test.step("a token is kept out of the URL, and a wrong filter is explained", async () => {
    await page.getByRole("searchbox", { name: "Identity" }).fill(token);
    await page.keyboard.press("Enter");
    await expect(page.getByText("This looks like a credential").first()).toBeVisible();
    expect(page.url()).not.toContain(token);
    await page.goto(`${cluster.url}/ui/audit?mount=absent`);
    await expect(page.getByText(/no current or deleted mount matches/)).toBeVisible();
    await page.goto(`${cluster.url}/ui/audit?since=soon`);
    await expect(page.getByText(/is neither an age/)).toBeVisible();
  });
});

test("the page opens on reads and changes, in sentences, and says what it covers", async ({ page, cluster }) => {
  const { token, accessor } = await cluster.createToken();
  const asCaller = (path: string, body?: object, method?: string) => cluster.vault(path, body, { token, method });
  await asCaller("secret/data/audit-words/db", { data: { a: "b" } });
  await asCaller("secret/data/audit-words/db");
  await asCaller("secret/destroy/audit-words/db", { versions: [1] });
  await asCaller("sys/policies/acl/audit-words", { policy: 'path "a" { capabilities = ["read"] }' });
  await asCaller("auth/token/create", { policies: ["audit-words"] });
  await page.setViewportSize({ width: 390, height: 844 });
  await logIn(page, cluster, { token }, "/secrets/secret/audit-words/db");
  await settle(page);
  await visit(page, `/audit?identity=${accessor}`);
  const deeds = rows(page).locator(".entry-deed");
  await expect(deeds).toHaveText([
    "saved the policy audit-words (created)",
    "destroyed version 1 of audit-words/db",
    "read audit-words/db version 1",
    "wrote audit-words/db version 1",
  ]);
  await expect(rows(page).first().locator(".entry-caller")).toBeVisible();
  await expect(page.getByText("Counts reads and changes")).toBeVisible();

  await page.getByRole("link", { name: "Logins" }).click();
  // The last entry is the creation of the caller's own token.
  await expect(deeds).toHaveText(["created a console session", /^created a token/, /^created a token/]);
  await page.getByRole("button", { name: "Export", exact: true }).click();
  await expect(page.getByRole("dialog")).toContainText("Only logins and credentials");
  await page.getByRole("button", { name: "Include all kinds" }).click();
  await expect(page.getByRole("dialog").locator(".cli")).not.toContainText("--action");
  await page.keyboard.press("Escape");
  await expect(page.getByRole("link", { name: "Everything" })).toHaveAttribute("aria-current", "page");
  await expect(deeds.filter({ hasText: "read the metadata of audit-words/db" })).toHaveCount(1);
});

test("scrolling loads older entries until the first one", async ({ page, cluster }) => {
  await cluster.put("audit-pages", "1");
  const secrets = Array.from({ length: 230 }, () => ({ name: "audit-pages" }));
  await cluster.native("store/get", { secrets });
  await logIn(page, cluster, "grace", "/audit?secret=audit-pages");
  await expect(page.getByText("200 entries so far")).toBeVisible();
  await expect(async () => {
    await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
    await expect(rows(page).last()).toContainText("wrote", { timeout: 500 });
  }).toPass();
  await expect(page.getByText(/^231 entries · Covers/)).toBeVisible();
  expect(await rows(page).count()).toBeLessThan(100);
});

test("the live tail resumes without a gap or a duplicate when the leader is killed", async ({ page, cluster }) => {
  const selection = { secret: "audit-tail/*", all_mounts: true };
  const put = (name: string, node: number) =>
    expect(() => cluster.vault(`payments/data/audit-tail/${name}`, { data: { name } }, { node })).toPass();
  const leader = await cluster.leader();
  const survivor = (leader + 1) % 3;
  cluster.routeTo(leader);
  await put("before", leader);
  await logIn(page, cluster, "grace", "/audit?secret=audit-tail/*");
  await page.getByRole("button", { name: "Live tail" }).click();
  const connection = page.getByRole("status", { name: "Connection" });
  await expect(connection).toHaveText("Live");
  await settle(page);
  await put("live", leader);
  await expect(rows(page)).toHaveText([/payments\/\/audit-tail\/live/, /payments\/\/audit-tail\/before/]);

  // Reconnecting is held up, so that entries are certainly written while the page is disconnected.
  const { promise: written, resolve: release } = withResolvers();
  await page.route("**/audit/stream?*", (route) => written.then(() => route.continue()));
  let searches = 0;
  page.on("request", (request) => request.url().endsWith("/audit/search") && searches++);
  try {
    await cluster.kill(leader);
    await expect(connection).toHaveText("Reconnecting");
    for (const name of ["missed-1", "missed-2", "missed-3"]) await put(name, survivor);
    release();
    await expect(connection).toHaveText("Live");
    await put("after", survivor);
    await expect(rows(page).first()).toContainText("audit-tail/after");
    const logged = await cluster.audit(selection);
    expect(logged.length).toBeGreaterThanOrEqual(6);
    expect(await listedIds(page)).toEqual(logged.map(({ id }) => id));
    await expect(page.locator(".plot-key").first()).toHaveText(`Done${logged.length}`);
    expect(searches).toBe(0);
  } finally {
    await cluster.restart(leader);
  }
});

test("a live tail stops when its user loses the permission", async ({ page, cluster }) => {
  await cluster.vault("sys/policies/acl/audit-tail", {
    policy: 'path "sys/conclave/audit" { capabilities = ["read"] }',
  });
  const { auth } = await cluster.vault("auth/token/create", { policies: ["audit-tail"] });
  await logIn(page, cluster, { token: auth.client_token }, "/audit?live=true");
  await expect(rows(page).first()).toBeVisible();
  await cluster.vault("sys/policies/acl/audit-tail", undefined, { method: "DELETE" });
  await cluster.put("audit-after-denial", "1");
  await expect(page.getByText("The live tail has stopped")).toBeVisible();
  await expect(page.getByText("audit-after-denial")).toHaveCount(0);
});

test("an entry's proof verifies with the right keys only, and exposes an altered entry", async ({ page, cluster }) => {
  const name = "audit-proof/<img src=x onerror=alert(1)>";
  await cluster.put(name, "1");
  const keys = await cluster.shell("conclave audit key");
  await logIn(page, cluster, "grace", "/audit?secret=audit-proof/*");
  await rows(page).getByRole("button").press("Enter");
  const drawer = page.getByRole("dialog");
  await expect(drawer.getByRole("link", { name })).toBeVisible();
  await drawer.getByRole("button", { name: "Copy a link to this entry" }).click();
  await page.goto(await page.evaluate(() => navigator.clipboard.readText()));
  await expect(drawer).toContainText(name);

  async function verify(pasted: string, expected: string | RegExp) {
    await drawer.getByLabel("Audit keys").fill(pasted);
    await drawer.getByRole("button", { name: "Verify" }).click();
    await expect(drawer).toContainText(expected);
  }
  await verify(keys, /This entry is in the signed log.*Signed by [23] of 3 node keys/);
  await expectAccessible(page);
  await verify("not a key", "Key 1 is not an audit key");
  const [shared = "", node = ""] = keys.trim().split(/\s+/);
  await verify(node.slice(0, -44) + shared.slice(-44), /Verification failed.*does not match the key/);

  // The node now reports another caller than the one that it logged.
  await page.route("**/audit/search", async (route) => {
    const json = await (await route.fetch()).json();
    for (const record of json.records) record.principal = "cn:innocent";
    await route.fulfill({ json });
  });
  await page.reload();
  await verify(keys, /Verification failed.*The caller shown here is not the one that was logged/);
  await expect(page.locator("main img")).toHaveCount(0);
});

test("the CSV equals the CLI's, and the CLI verifies every kind of bundle", async ({ page, cluster }) => {
  await cluster.put('=audit-export;+1,"x"', "1");
  await cluster.shell("conclave audit key > audit-keys.txt");
  await logIn(page, cluster, "grace", "/audit?action=get,put,login");
  const [command = ""] = await downloadExport(page, cluster, "CSV", "downloaded.csv");
  await expectAccessible(page);
  await cluster.shell(command);
  const read = (file: string) => readFileSync(join(cluster.directory, file), "utf8");
  expect(read("downloaded.csv")).toContain(`"'=audit-export;'+1,""x"""`);
  expect(read("downloaded.csv")).toBe(read("audit.csv"));

  for (const [query, verdict] of [
    ["since=1h&action=get", /all records with action get from/],
    ["secret=prod/gateway&action=get", /all records with action get about payments\/prod\/gateway/],
    ["identity=user:ada", /NOT PROVEN COMPLETE/i],
  ] as const) {
    await page.goto(`${cluster.url}/ui/audit?${query}`);
    const [, verify] = await downloadExport(page, cluster, "Bundle with proofs", "audit.bundle");
    expect(await cluster.shell(`${verify} 2>&1`), query).toMatch(verdict);
  }
});

test("a result over a pruned period says that it is incomplete", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.put("pruned", "1");
  await cluster.native("audit/limit", { limit_bytes: 16_384 });
  await cluster.native("store/get", { secrets: Array.from({ length: 100 }, () => ({ name: "pruned" })) });
  const prunedPeriods = async () => (await cluster.native("audit/search", { limit: 1 })).coverage.pruned.length;
  await expect.poll(prunedPeriods).toBeGreaterThan(0);
  await logIn(page, cluster, "root", "/audit");
  await expect(page.getByText("This result is incomplete")).toBeVisible();
  await page.goto(`${cluster.url}/ui/reports/exposure?identity=token:root`);
  await expect(page.getByText("This result is incomplete")).toBeVisible();
});

test("a gap is shown once, and an empty result does not claim that nothing happened", async ({
  page,
  startCluster,
}) => {
  const cluster = await startCluster({ nodes: 1 });
  const text = "the disks were flooded";
  await page.route("**/audit/search", async (route) => {
    const coverage = { since_ms: 1, until_ms: 2, pruned: [], notices: [text], gaps: [{ kind: "flood", text }] };
    await route.fulfill({ json: { records: [], next: null, coverage } });
  });
  await logIn(page, cluster, "root", "/audit");
  await expect(page.getByText("This result may be incomplete")).toBeVisible();
  await expect(page.getByText("The disks were flooded")).toHaveCount(1);
  await expect(page.getByText("Matching requests may have been made")).toBeVisible();
});

function withResolvers(): { promise: Promise<void>; resolve: () => void } {
  let resolve = () => {};
  const promise = new Promise<void>((settle) => {
    resolve = settle;
  });
  return { promise, resolve };
}
