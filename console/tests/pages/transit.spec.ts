// Transit mounts and keys: managing and trying them, and their entries in the audit log and the reports.

import type { Page } from "@playwright/test";
import { choose, confirmDialog, expect, expectAccessible, logIn, test, visit } from "../support/test";

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true });
const rows = (page: Page, name: string) => page.getByRole("table", { name, exact: true }).locator("tbody tr");
const dialog = (page: Page) => page.getByRole("dialog").last();
const rule = (path: string, ...capabilities: string[]) =>
  `path "${path}" { capabilities = ${JSON.stringify(capabilities)} }\n`;

const TEXT = "Grüße, 世界 🔑\nsecond line";
const base64 = (text: string) => Buffer.from(text).toString("base64");

/** Runs an operation of the form that tries a key. */
async function tryKey(page: Page, operation: string): Promise<void> {
  await page.getByLabel("Operation").selectOption({ label: operation });
  await button(page, operation).click();
}

async function typeAndConfirm(page: Page, path: string, action: string): Promise<void> {
  await page.getByLabel(`Type ${path} to confirm`).fill(path);
  await confirmDialog(page, action);
}

test("a key in a namespace is created, retired after a warning, trimmed, deleted and recovered", async ({
  page,
  cluster,
}) => {
  const route = "eu/life/keys/cards";
  const stored = async () => (await cluster.vault(route)).data;
  await logIn(page, cluster, "root", "/transit?namespace=eu");
  await link(page, "New mount").click();
  await page.getByLabel("Path").fill("life");
  await confirmDialog(page, "Create");
  await link(page, "New key").click();
  await page.getByLabel("Name", { exact: true }).fill("cards");
  await page.getByLabel("Rotate every").fill("90d");
  await confirmDialog(page, "Create");
  const { data } = await cluster.vault("eu/life/encrypt/cards", { plaintext: base64("x") });
  await button(page, "Rotate").click();
  await confirmDialog(page, "Rotate");
  await expect(rows(page, "Versions")).toHaveText([/v2Latest.*Unused/, /v1.*In use.*encrypt/]);

  await choose(page, "Actions for version 1", "Retire this and older versions");
  await expect(dialog(page)).toContainText("Version 1 is in use");
  await expectAccessible(page);
  expect(await stored()).toMatchObject({ min_decryption_version: 1 });
  await confirmDialog(page, "Retire");
  expect((await cluster.send("/v1/eu/life/decrypt/cards", { ciphertext: data.ciphertext })).status).toBe(400);
  await button(page, "Trim retired versions").click();
  await expect(dialog(page)).toContainText("Version 1 is in use");
  await typeAndConfirm(page, "eu/life/cards", "Destroy");
  await expect(rows(page, "Versions")).toHaveText([/v2/]);

  await test.step("an irreversible setting is confirmed, and an edit changes nothing else", async () => {
    const before = await stored();
    expect(before.auto_rotate_period).toBe(90 * 86_400);
    await choose(page, "More actions", "Delete");
    await button(page, "Open settings").click();
    await page.getByLabel("Allow deletion").check();
    await page.getByLabel(/^Exportable/).check();
    await button(page, "Save").click();
    await expect(dialog(page)).toContainText("can never be turned off");
    await confirmDialog(page, "Cancel");
    expect(await stored()).toEqual(before);
    await page.getByLabel(/^Exportable/).uncheck();
    await confirmDialog(page, "Save");
    expect(await stored()).toEqual({ ...before, deletion_allowed: true });
  });

  await expect(page.locator(".key-facts")).toContainText("DeletionAllowed");
  await choose(page, "More actions", "Delete");
  await typeAndConfirm(page, "eu/life/cards", "Delete");
  await expect(rows(page, "Deleted keys")).toHaveCount(1);

  await test.step("of two deleted keys with one name, each action reaches its own", async () => {
    await cluster.vault(route, { type: "ed25519" });
    await cluster.vault(`${route}/config`, { deletion_allowed: true });
    await cluster.vault(route, undefined, { method: "DELETE" });
    await page.reload();
    await rows(page, "Deleted keys").filter({ hasText: "aes256" }).getByRole("button", { name: "Recover" }).click();
    await confirmDialog(page, "Recover");
    await expect(rows(page, "Keys")).toHaveText([/^cardsaes256-gcm96v2.*(Manual|Every)/]);
    await expect(rows(page, "Deleted keys")).toHaveText([/ed25519/]);
    await button(page, "Destroy").click();
    await typeAndConfirm(page, "eu/life/cards", "Destroy");
    await expect(rows(page, "Deleted keys")).toHaveCount(0);
    expect(await stored()).toMatchObject({ type: "aes256-gcm96", latest_version: 2 });
  });

  await link(page, "New key").click();
  await page.getByLabel("Name", { exact: true }).fill("cards");
  await button(page, "Create").click();
  await expect(dialog(page)).toContainText("already exists");
});

test("an export is a use, and a child token is named after its creator", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/copied", { type: "transit" });
  await cluster.vault("copied/keys/data", { exportable: true });
  await cluster.vault("sys/policies/acl/exporter", {
    policy: rule("copied/export/*", "read") + rule("auth/token/create", "update"),
  });
  await cluster.vault("auth/userpass/users/exporter", { password: "demo", token_policies: "exporter" });
  const { auth } = await cluster.vault("auth/userpass/login/exporter", { password: "demo" });
  const child = await cluster.vault("auth/token/create", {}, { token: auth.client_token });
  await cluster.vault("copied/export/encryption-key/data/1", undefined, { token: child.auth.client_token });
  await logIn(page, cluster, "root", "/transit/key?mount=copied/&name=data");
  await expect(rows(page, "Versions")).toHaveText([/In use.*exporter · export/]);
  await cluster.vault("sys/mounts/copied", undefined, { method: "DELETE" });
  await cluster.native("tasks/users/remove", { name: "exporter" });
});

test("keys from other clients offer only the changes that work", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/foreign", { type: "transit" });
  await cluster.vault("foreign/keys/old", { type: "ecdsa-p256" });
  const { data } = await cluster.vault("foreign/keys/old/rotate", {});
  await cluster.vault("foreign/keys/old/config", { min_decryption_version: 2 });
  await cluster.vault("foreign/keys/public/import", { type: "ecdsa-p256", public_key: data.keys[2].public_key });
  await logIn(page, cluster, "root", "/transit/key?mount=foreign/&name=old");
  await button(page, "Trim retired versions").click();
  await button(page, "Continue").click();
  await typeAndConfirm(page, "foreign/old", "Destroy");
  await expect(rows(page, "Versions")).toHaveText([/v2/]);

  await visit(page, "/transit/key?mount=foreign/&name=public");
  await expect(page.locator(".key-facts")).toContainText("By importing a version");
  await expect(button(page, "Rotate")).toHaveCount(0);
});

test("a key is tried on Unicode text, and the plaintext is masked and then forgotten", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/trial", { type: "transit" });
  await cluster.vault("trial/keys/data", { derived: true });
  await cluster.vault("trial/keys/signer", { type: "ecdsa-p256" });
  await page.clock.install();
  await logIn(page, cluster, "root", "/transit/key?mount=trial/&name=data&tab=try");
  const [text, result] = [page.getByLabel("Text", { exact: true }), page.getByLabel("Result")];
  await text.fill(TEXT);
  await page.getByLabel("Context").fill("tenant-ü");
  await tryKey(page, "Encrypt");
  const body = { ciphertext: await result.innerText(), context: base64("tenant-ü") };
  expect((await cluster.vault("trial/decrypt/data", body)).data.plaintext).toBe(base64(TEXT));
  await cluster.vault("trial/keys/data/rotate", {});
  await tryKey(page, "Rewrap");
  await expect(result).toContainText("vault:v2:");
  await tryKey(page, "Decrypt");
  await expect(result.getByRole("img", { name: "Masked" })).toBeVisible();
  expect(await page.content()).not.toContain("Grüße");
  await button(page, "Reveal the plaintext").click();
  await expect(result).toHaveText(TEXT);
  await page.clock.fastForward(121_000);
  await expect(result).toHaveCount(0);

  await visit(page, "/transit/key?mount=trial/&name=signer&tab=try");
  await text.fill(TEXT);
  await page.getByLabel("Hash").selectOption("sha2-512");
  for (const [operation, check] of [
    ["Sign", "Verify a signature"],
    ["Compute an HMAC", "Verify an HMAC"],
  ] as const) {
    await tryKey(page, operation);
    await expect(result).toContainText("vault:v1:");
    await tryKey(page, check);
    await expect(page.getByText("It is valid")).toBeVisible();
  }
  await text.fill("other");
  await expect(page.getByText("It is valid")).toHaveCount(0);
  await button(page, "Verify an HMAC").click();
  await expect(page.getByText("It is not valid")).toBeVisible();

  await link(page, "Versions").click();
  await rows(page, "Versions").getByRole("button", { name: /^v1/ }).click();
  const { keys } = (await cluster.vault("trial/keys/signer")).data;
  await expect(dialog(page).locator("pre")).toHaveText(keys[1].public_key);
  await expect(rows(page, "Callers").filter({ hasText: "sign" })).toHaveCount(1);
  await expectAccessible(page);
});

test("a token that may only encrypt with one key finds it, and causes no denial", async ({ page, cluster }) => {
  const { token, accessor } = await cluster.createToken(rule("transit/encrypt/orders", "update"));
  await logIn(page, cluster, { token });
  await link(page, "Transit").click();
  await expect(rows(page, "Keys")).toHaveText([/^orders—+$/]);
  await expect(link(page, "New key")).toHaveCount(0);
  await expectAccessible(page);
  await link(page, "orders").click();
  await expect(page.getByLabel("Operation").locator("option")).toHaveText(["Encrypt"]);
  await expect(page.locator(".page-actions > *")).toHaveCount(0);
  await tryKey(page, "Encrypt");
  await expect(page.getByLabel("Result")).toContainText("vault:v3:");
  expect(await cluster.audit({ identity: accessor, outcome: "denied" })).toEqual([]);
});

test("a token that may create only keys with a prefix gets the form", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/teams", { type: "transit" });
  await logIn(page, cluster, await cluster.createToken(rule("teams/keys/web-*", "read", "update")), "/transit");
  await link(page, "New key").click();
  await page.getByLabel("Name", { exact: true }).fill("web-sessions");
  await confirmDialog(page, "Create");
  await expect(rows(page, "Versions")).toHaveText([/v1Latest/]);
});

test("the audit log and the reports describe uses and exports, and lead to the key", async ({ page, cluster }) => {
  await cluster.vault("sys/mounts/logged", { type: "transit" });
  await cluster.vault("logged/keys/data", { exportable: true });
  const { token, accessor } = await cluster.createToken(rule("logged/*", "read", "update"));
  for (let count = 0; count < 4; count++)
    await cluster.vault("logged/encrypt/data", { plaintext: "" }, { token, node: 0 });
  await cluster.vault("logged/export/encryption-key/data", undefined, { token });
  // A change of the key ends its windows.
  await cluster.vault("logged/keys/data/rotate", {});
  await expect.poll(() => cluster.audit({ mount: "logged", actions: ["use"] })).toHaveLength(2);

  await logIn(page, cluster, "ada", "/secrets/logged/data");
  await link(page, "Audit entries").click();
  const entries = page.getByRole("table").locator("tbody tr");
  for (const words of [
    "created the key logged/data",
    "rotated the key logged/data",
    "exported the key logged/data",
    /encrypted with the key logged\/data.*repeats within a minute are counted/,
  ]) {
    await expect(entries.filter({ hasText: words })).toHaveCount(1);
  }
  await entries
    .filter({ hasText: /encrypted with the key logged\/data.*3 calls/ })
    .getByRole("button")
    .first()
    .click();
  await page.getByLabel("Audit keys").fill(await cluster.shell("conclave audit key"));
  await button(page, "Verify").click();
  await expect(dialog(page)).toContainText("This entry is in the signed log");

  await visit(page, `/reports/exposure?identity=${accessor}`);
  await expect(rows(page, "Other activity")).toHaveText([/use.*logged\/data.*encrypt/]);
  await expect(page.getByText("has a copy of a transit key")).toBeVisible();
  await rows(page, "Rotation checklist").getByRole("link").click();
  await expect(page).toHaveURL(/\/ui\/transit\/key\?mount=logged\/&name=data$/);

  await visit(page, "/transit/key?mount=transit/&name=orders&tab=access");
  const reporting = rows(page, "Applications").filter({ hasText: "reporting" });
  await expect(reporting).toContainText("operations: decrypt");
  const marks = await reporting.getByRole("img").evaluateAll((cells) => cells.map((cell) => cell.ariaLabel));
  expect(marks).toEqual(["Yes", "No", "No", "No"]);

  await visit(page, "/secrets");
  await expect(page.locator(".row-target").filter({ hasText: "payments" }).first()).toBeVisible();
  await expect(page.locator(".row-target").filter({ hasText: /^(logged|transit)/ })).toHaveCount(0);
});
