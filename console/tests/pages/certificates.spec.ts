// PKI and SSH mounts: setting them up, issuing, the inventory, revoking, and certificates in the audit log and the reports.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { button, field, fillIn, items, outcomesOf, review, rows, shownCommand, typeAndConfirm } from "../support/tasks";
import { choose, confirmDialog, expect, expectAccessible, logIn, test, visit } from "../support/test";

const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true });
const dialog = (page: Page) => page.getByRole("dialog").last();
const allow = (path: string, capability = "update") => `path "${path}" { capabilities = ["${capability}"] }\n`;

/** For own.eu.example. */
const REQUEST = `-----BEGIN CERTIFICATE REQUEST-----
MIGYMEwCAQAwGTEXMBUGA1UEAwwOb3duLmV1LmV4YW1wbGUwKjAFBgMrZXADIQDA
tELu+vmciz9YzMJ/n36N02VdAxW+3fd/vh/DVLKLyqAAMAUGAytlcANBAORuvuL8
x19csQOBZNWDYVQ64q/G/sSALX7ZgE3c1DkTytrCxj0q29ATw/sFxl1nRyoPZBCg
yy2d/Ce/LADk+gQ=
-----END CERTIFICATE REQUEST-----`;
const SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPb1yNBaFRODEBftOBfdho9O0cWwqJEBdU1kKWAZo/AI";

/** The contents of the file that an action saves. */
async function downloaded(page: Page, action: () => Promise<unknown>): Promise<Buffer> {
  const [file] = await Promise.all([page.waitForEvent("download"), action()]);
  return readFileSync(await file.path());
}

const save = (page: Page, name: string) => downloaded(page, () => button(page, name).click());

test("a CA in a namespace is set up, and its certificate is issued, downloaded and revoked", async ({
  page,
  cluster,
}) => {
  await logIn(page, cluster, "root", "/pki?namespace=eu");
  await link(page, "New empty mount").click();
  await confirmDialog(page, "Create");
  await link(page, "Issuers").click();
  await link(page, "Set up a CA in this mount").click();
  await fillIn(page, { "domain 1": "eu.example", "Longest lifetime": "60d" });
  await field(page, "ACME").selectOption("bound");
  await review(page);
  const command = await shownCommand(page);
  await button(page, "Set up").click();
  const root = new X509Certificate(await save(page, "Download"));
  expect(await outcomesOf(cluster, command)).toEqual(["unchanged"]);

  await link(page, "Issue a certificate").click();
  await fillIn(page, { Names: "web.eu.example, api.eu.example", Lifetime: "2d" });
  await button(page, "Issue").click();
  const key = createPrivateKey(await save(page, "Download the private key"));
  const leaf = new X509Certificate(await save(page, "Download the certificate"));
  expect(leaf.checkPrivateKey(key)).toBe(true);
  expect(leaf.subjectAltName?.split(", ").sort()).toEqual(["DNS:api.eu.example", "DNS:web.eu.example"]);
  expect(await page.content()).not.toContain("PRIVATE KEY");
  await button(page, "Reveal the private key").click();
  await expectAccessible(page);
  await confirmDialog(page, "Done");
  expect(await page.content()).not.toContain("PRIVATE KEY");

  await page.getByRole("radio", { name: "Sign a request" }).check();
  await fillIn(page, { "Certificate request": String(key.export({ type: "pkcs8", format: "pem" })), Names: "" });
  await button(page, "Sign").click();
  await expect(page.getByRole("alert")).toContainText("so it was not sent");
  await field(page, "Certificate request").fill(REQUEST);
  await button(page, "Sign").click();
  const signed = String(await save(page, "Download the certificate"));
  await expect(button(page, "Download the private key")).toHaveCount(0);
  await confirmDialog(page, "Done");

  await link(page, "Certificates").click();
  await expect(rows(page, "Certificates")).toHaveText([/web.eu.example\+1default.*Valid/, /own.eu.example/]);
  await rows(page, "Certificates").first().getByRole("link").press("Enter");
  expect(new X509Certificate(await save(page, "Download")).serialNumber).toBe(leaf.serialNumber);
  await button(page, "Revoke").click();
  await confirmDialog(page, "Revoke");
  await expect(dialog(page)).toContainText("StateRevoked");
  await page.keyboard.press("Escape");
  await field(page, "State").selectOption("revoked");
  await expect(rows(page, "Certificates")).toHaveText([/web.eu.example.*Revoked/]);
  await link(page, "Revoke by serial number").click();
  await field(page, "Serial number or certificate").fill(signed);
  await button(page, "Continue").click();
  await expect(dialog(page)).toContainText("cannot be undone");
  await confirmDialog(page, "Revoke");
  await expect(rows(page, "Certificates")).toHaveCount(2);

  await link(page, "Issuers").click();
  await expect(page.getByText(`${cluster.url}/v1/eu/pki/acme/directory`)).toBeVisible();
  const chain = await downloaded(page, () => choose(page, "Download eu.example Intermediate CA", "Chain"));
  expect(leaf.verify(new X509Certificate(chain).publicKey)).toBe(true);
  expect(String(chain)).toContain(root.toString());
  expect(String(await save(page, "Download the CRL"))).toContain("X509 CRL");
  await expect(rows(page, "Revocation lists")).toHaveText([/Intermediate CAPublished2/]);
  await link(page, "New intermediate").click();
  await confirmDialog(page, "Create");
  await expect(rows(page, "Issuers")).toHaveCount(3);

  await test.step("the former issuer keeps its CRL, and revokes a serial number that is not stored", async () => {
    expect(String(await save(page, "Download all CRLs")).match(/BEGIN X509 CRL/g)).toHaveLength(2);
    await link(page, "Certificates").click();
    await field(page, "State").selectOption("revoked");
    await link(page, "Revoke by serial number").click();
    await field(page, "Serial number or certificate").fill("10:00");
    await dialog(page).getByRole("combobox", { name: "Signed by" }).selectOption({ index: 2 });
    await button(page, "Continue").click();
    await expect(dialog(page)).toContainText("cannot be undone");
    await confirmDialog(page, "Revoke");
    await field(page, "Issuer").selectOption({ index: 1 });
    await expect(page.getByText("No certificate matches")).toBeVisible();
    await field(page, "Issuer").selectOption({ index: 2 });
    await expect(rows(page, "Certificates")).toHaveCount(3);
    expect(await cluster.shell(await shownCommand(page))).toContain("10:00");
  });

  await test.step("editing a role keeps its empty settings that are not empty by default", async () => {
    const route = "eu/pki/roles/default";
    const role = { ...(await cluster.vault(route)).data, key_usage: [], not_before_duration: 0 };
    const before = (await cluster.vault(route, role)).data;
    await link(page, "Roles").click();
    await link(page, "default").click();
    await link(page, "Edit").click();
    await field(page, "TTL").fill("1d");
    await button(page, "Save").click();
    await expect(dialog(page)).toContainText("TTL1d");
    expect((await cluster.vault(route)).data).toEqual({ ...before, ttl: 86_400 });
  });
  for (const path of ["pki", "pki-root"]) await cluster.vault(`eu/sys/mounts/${path}`, undefined, { method: "DELETE" });
});

test("the forms warn before a key is lost, a lease ends a certificate, or a CA is revoked", async ({
  page,
  cluster,
}) => {
  await cluster.native("tasks/pki/setup", { domains: ["lab.example"], mount: "lab", root_name: "<b>Lab, Inc." });
  await cluster.vault("lab/roles/leased", { allow_any_name: true, key_type: "any", generate_lease: true, ttl: "1h" });
  await logIn(page, cluster, "root", "/pki?mount=lab&tab=issue&role=leased");
  await field(page, "Names").fill("web.lab.example");
  await button(page, "Issue").click();
  await expect(dialog(page)).toContainText("Logging out can revoke this certificate");
  await page.keyboard.press("Escape");
  await confirmDialog(page, "Discard the key");
  await page.getByRole("radio", { name: "Sign a request" }).check();
  await field(page, "Certificate request").fill(REQUEST);
  await button(page, "Sign").click();
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, "Download the certificate").click()]);
  expect(file.suggestedFilename()).toBe("certificate.pem");
  await confirmDialog(page, "Done");

  await visit(page, "/pki?mount=lab&tab=roles&role=leased&form=role");
  await field(page, "Key type").selectOption("rsa");
  await fillIn(page, { "Key bits": "3072", "Allowed domains": "a.example, b.example" });
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("one allowed domain on each line");
  await field(page, "Allowed domains").fill("a.example\nb.example");
  await button(page, "Save").click();
  await expect(dialog(page)).toContainText("Key bits3072");

  await visit(page, "/pki?mount=lab-root&tab=issuers");
  await expect(rows(page, "Issuers")).toHaveText([/^<b>Lab, Inc. Default/]);
  const { certificate } = (await cluster.vault("lab/cert/ca")).data;
  await visit(page, "/pki?mount=lab-root&form=revoke");
  for (const target of [certificate, new X509Certificate(certificate).serialNumber]) {
    await field(page, "Serial number or certificate").fill(target);
    await button(page, "Continue").click();
    await expect(field(page, "Type lab-root to confirm")).toBeVisible();
    await confirmDialog(page, "Cancel");
  }
  for (const path of ["lab", "lab-root"]) await cluster.vault(`sys/mounts/${path}`, undefined, { method: "DELETE" });
});

test("a root has no Revoke, and the overview reports a revoked intermediate", async ({ page, cluster }) => {
  await cluster.native("tasks/pki/setup", { domains: ["old.example"], mount: "old" });
  await logIn(page, cluster, "root", "/pki?mount=old-root");
  await rows(page, "Certificates").getByText("old.example Root CA").click();
  await expect(dialog(page)).toContainText("This is an issuer of this mount");
  await expect(button(page, "Revoke")).toHaveCount(0);
  await page.keyboard.press("Escape");
  await rows(page, "Certificates").getByText("old.example Intermediate CA").click();
  await expect(button(page, "Revoke")).toBeVisible();

  const { certificate } = (await cluster.vault("old/cert/ca")).data;
  await cluster.vault("old/issue/default", { common_name: "web.old.example" });
  await cluster.vault("old-root/revoke", { certificate });
  await visit(page, "/pki?mount=old");
  await expect(rows(page, "Certificates")).toHaveText([/web.old.example.*Revoked/]);
  await rows(page, "Certificates").getByText("web.old.example").click();
  await expect(dialog(page)).toContainText("Its CA was revoked");
  await visit(page, "/pki?mount=old&tab=issuers");
  await expect(rows(page, "Issuers").first()).toContainText("Chain revoked");
  await visit(page, "/overview");
  await expect(page.getByText("chain is revoked in old-root/")).toBeVisible();
  for (const path of ["old", "old-root"]) await cluster.vault(`sys/mounts/${path}`, undefined, { method: "DELETE" });
});

test("a role that outlives its issuer, an imported CA and an ACME binding key are reported", async ({
  page,
  cluster,
}) => {
  for (const path of ["source", "imported"])
    await cluster.vault(`sys/mounts/${path}`, { type: "pki", config: { max_lease_ttl: "87600h" } });
  const root = { common_name: "Corporate", key_type: "ec", ttl: "1080h" };
  const { certificate, private_key } = (await cluster.vault("source/root/generate/exported", root)).data;
  await cluster.vault("imported/issuers/import/bundle", { pem_bundle: `${private_key}\n${certificate}` });
  await cluster.vault("imported/roles/web", { allow_any_name: true, max_ttl: "2160h" });
  await logIn(page, cluster, "root", "/overview");
  await items(page, "Findings").filter({ hasText: "1 imported CA awaits" }).getByRole("link").click();
  await expect(rows(page, "Issuers")).toHaveText([/Needs a successor/]);
  await expect(page.getByText("certificates of role web outlive it")).toBeVisible();
  await expect(rows(page, "Revocation lists")).toHaveText([/May be incomplete/]);
  expect(String(await save(page, "Download the CRL"))).toContain("X509 CRL");
  await expectAccessible(page);
  await button(page, "Confirm that nothing was revoked").click();
  await typeAndConfirm(page, "imported", "Confirm");
  await expect(rows(page, "Revocation lists")).toHaveText([/Published/]);

  const { token, accessor } = await cluster.createToken(allow("imported/acme/new-eab"));
  await cluster.vault("imported/config/cluster", { path: `${cluster.url}/v1/imported` });
  await cluster.vault("imported/config/acme", { enabled: true, default_directory_policy: "role:web" });
  await cluster.vault("imported/acme/new-eab", {}, { token });
  await visit(page, `/reports/exposure?identity=${accessor}`);
  await expect(rows(page, "ACME")).toHaveText([/ACME binding key.*Still valid/]);
  await expectAccessible(page);
  await cluster.shell(`${await rows(page, "ACME").locator(".cli code").innerText()} --yes`);
  await page.reload();
  await expect(rows(page, "ACME")).toHaveText([/Revoked/]);
  for (const path of ["source", "imported"]) await cluster.vault(`sys/mounts/${path}`, undefined, { method: "DELETE" });
});

test("an SSH CA is set up, and a token that may only sign causes no denial", async ({ page, cluster }) => {
  await logIn(page, cluster, "root", "/ssh");
  await link(page, "Set up a CA").click();
  await field(page, "User names").fill("ubuntu, admin");
  await button(page, "Set up").click();
  await expect(dialog(page)).toContainText("the role user exists with other settings");
  await field(page, "Mount").fill("ssh-lab");
  const command = await shownCommand(page);
  await confirmDialog(page, "Set up");
  expect((await cluster.vault("ssh-lab/roles/user")).data.default_user).toBe("ubuntu");
  const { public_key } = (await cluster.vault("ssh-lab/config/ca")).data;
  expect(String(await save(page, "Download the keys"))).toContain(public_key.trim());
  expect(await cluster.shell(command)).toContain("Nothing needed to change");
  await link(page, "Roles").click();
  await link(page, "New role").click();
  await fillIn(page, { Name: "any", "Allowed users": "*" });
  await confirmDialog(page, "Create");
  await expect(rows(page, "Roles")).toHaveText(["any", "user"]);
  await choose(page, /^Account/, "Log out");

  const { token, accessor } = await cluster.createToken(allow("ssh-lab/sign/any"));
  await logIn(page, cluster, { token });
  await link(page, "SSH").click();
  await expect(page.getByRole("navigation", { name: "Sections" }).getByRole("link")).toHaveText([
    "Sign a key",
    "Issuers",
  ]);
  await expect(field(page, "Role").locator("option")).toHaveText(["any"]);
  await fillIn(page, { "Public key": SSH_KEY, "User names": "<b>root\u200b" });
  await button(page, "Sign").click();
  expect(String(await save(page, "Download the certificate"))).toMatch(/^ssh-ed25519-cert-v01/);
  await confirmDialog(page, "Done");
  await link(page, "Issuers").click();
  await expect(page.getByText(public_key.trim())).toBeVisible();
  expect(await cluster.audit({ identity: accessor, outcome: "denied" })).toEqual([]);
  await choose(page, /^Account/, "Log out");

  await logIn(page, cluster, "ada", `/reports/exposure?identity=${accessor}`);
  await expect(rows(page, "Certificates")).toHaveText([/the SSH user <b>rootU\+200B.*Still valid/]);
  await rows(page, "Certificates").getByRole("link").click();
  await expect(dialog(page).getByRole("heading")).toHaveText("<b>rootU+200B");
  await button(page, "Revoke").click();
  await confirmDialog(page, "Revoke");
  await visit(page, "/ssh?mount=ssh-lab&state=revoked&form=revoke");
  await field(page, "Serial number or certificate").fill("42");
  await dialog(page).getByRole("combobox", { name: "Signed by" }).selectOption({ index: 1 });
  await button(page, "Continue").click();
  await expect(page.getByRole("alert")).toContainText("Enter 0x2a if it is decimal");
  await field(page, "Serial number or certificate").fill("0x2a");
  await button(page, "Continue").click();
  await expect(dialog(page)).toContainText("0x2a (decimal 42)");
  await confirmDialog(page, "Revoke");
  await expect(rows(page, "Certificates").filter({ hasText: "0x2a (decimal 42)" })).toHaveCount(1);
  await visit(page, "/audit?mount=ssh-lab&view=all");
  const entries = page.getByRole("table").locator("tbody tr");
  await expect(entries.filter({ hasText: "revoked the certificate for <b>root" })).toHaveCount(1);
  await entries.filter({ hasText: "got an SSH certificate for <b>root" }).getByRole("button").first().click();
  await expect(dialog(page).locator('a[href*="/ssh?"][href*="serial="]')).toHaveCount(1);
});

test("the inventory follows the cursor, and says none only at its end", async ({ page, cluster }) => {
  let emptyPages = 21;
  await page.route(/\/v1\/pki\/inventory\?.*requester=/, (route) => {
    const data = { certificates: [], next_cursor: "0".repeat(32) };
    return emptyPages-- > 0 ? route.fulfill({ json: { data } }) : route.continue();
  });
  await logIn(page, cluster, "ada", "/access/mounts");
  await page.getByRole("link", { name: "pki/ PKI" }).click();
  await field(page, "Requester").fill("role:catalog");
  await page.keyboard.press("Enter");
  await expect(page.getByText("None found so far")).toBeVisible();
  await button(page, "Continue the search").click();
  await expect(rows(page, "Certificates")).toHaveText([/catalog.shop.example/, /catalog.shop.example/]);
  await page.getByLabel("have not been renewed").check();
  await expect(rows(page, "Certificates")).toHaveCount(1);

  await test.step("a link opens a certificate that the list does not have", async () => {
    const [certificate] = (await cluster.vault("pki/inventory?name=db.shop.example")).data.certificates;
    await visit(page, `/pki?name=other&serial=${certificate.serial_number}&expires=${certificate.not_after}`);
    await expect(dialog(page)).toContainText("db-replica.shop.example");
    await expectAccessible(page);
    await page.keyboard.press("Escape");
    await expect(page.getByText("No certificate matches")).toBeVisible();
  });
  await visit(page, "/pki?requester=ada");
  await expect(page.getByText("Name a person as user:NAME")).toBeVisible();
});

test("offboarding revokes their SSH certificates, and others that are selected", async ({ page, cluster }) => {
  await cluster.vault("sys/policies/acl/ssh-users", { policy: allow("ssh/sign/user") + allow("pki/issue/services") });
  await cluster.vault("auth/userpass/users/leaver", { password: "demo", token_policies: "ssh-users" });
  const { auth } = await cluster.vault("auth/userpass/login/leaver", { password: "demo" });
  const { data } = await cluster.vault("ssh/sign/user", { public_key: SSH_KEY }, { token: auth.client_token });
  await cluster.vault("pki/issue/services", { common_name: "leaver.shop.example" }, { token: auth.client_token });
  await logIn(page, cluster, "root", `/people/offboard?id=${auth.entity_id}`);
  await page.getByRole("checkbox", { name: "leaver.shop.example" }).check();
  await button(page, "Offboard and revoke 1 credential").click();
  await typeAndConfirm(page, "leaver", "Offboard");
  await expect(page.getByText("leaver is locked out")).toBeVisible();
  expect((await cluster.vault("pki/inventory?name=leaver.shop.example")).data.certificates).toMatchObject([
    { state: "revoked" },
  ]);
  expect((await cluster.vault("ssh/inventory?state=revoked")).data.certificates).toMatchObject([
    { serial_number: data.serial_number },
  ]);
  await cluster.vault(`identity/entity/id/${auth.entity_id}`, undefined, { method: "DELETE" });
  await cluster.vault("auth/userpass/users/leaver", undefined, { method: "DELETE" });
});

test("after a restore, the overview leads to importing and confirming revocations", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.native("tasks/pki/setup", { domains: ["example.com"] });
  const { serial_number } = (await cluster.vault("pki/issue/default", { common_name: "example.com", ttl: "1h" })).data;
  const nearExpiry = { key_type: "ec", not_before_duration: "2400h", ttl: "24h" };
  await cluster.vault("pki-root/root/generate/internal", { ...nearExpiry, common_name: "Old", issuer_name: "old" });
  await cluster.vault("pki-root/roles/late", {
    ...nearExpiry,
    not_before_duration: "1200h",
    ttl: "1h",
    issuer_ref: "old",
    allow_any_name: true,
  });
  await cluster.vault("pki-root/issue/late", { common_name: "late.example.com" });
  await cluster.shell("conclave ssh setup --user deploy && conclave backup -o old.backup");
  await cluster.vault("pki/revoke", { serial_number });
  const { certificate: crl } = (await cluster.vault("pki/cert/crl")).data;
  await cluster.shell("conclave ssh krl last.krl");
  await cluster.kill(0);
  const node = join(cluster.directory, "cluster/node-1");
  await cluster.shell(`mv ${node}/data lost && conclave restore old.backup --config ${node}/node.toml`);
  await cluster.restart(0);

  await logIn(page, cluster, "root", "/overview");
  const finding = items(page, "Findings").filter({ hasText: "Revocations may be missing" });
  await finding.getByRole("link", { name: " in pki/" }).click();
  await expect(rows(page, "Revocation lists")).toHaveText([/Withheld/]);
  await expectAccessible(page);
  await link(page, "Import a CRL").click();
  const buffer = Buffer.from(`\ufeff${crl.replaceAll("\n", "\r\n")}`, "utf16le");
  await page.locator("input[type=file]").setInputFiles({ name: "last.crl", mimeType: "text/plain", buffer });
  await confirmDialog(page, "Import");
  await expect(page.getByText("Revocations may be missing")).toHaveCount(0);
  expect((await cluster.vault(`pki/cert/${serial_number}`)).data.revocation_time).toBeGreaterThan(0);

  await field(page, "Mount").selectOption("pki-root/");
  await button(page, "Confirm that none is newer").click();
  await typeAndConfirm(page, "pki-root", "Confirm");
  await link(page, "SSH").click();
  await link(page, "Issuers").click();
  await expect(rows(page, "Revocation lists")).toHaveText([/Withheld/]);
  await expect(button(page, "Download the keys")).toHaveCount(0);
  await link(page, "Import a KRL").click();
  await page.locator("input[type=file]").setInputFiles(join(cluster.directory, "last.krl"));
  await confirmDialog(page, "Import");
  await expect(button(page, "Download the keys")).toBeVisible();
  await link(page, "Overview").click();
  await expect(items(page, "Findings").filter({ hasText: "1 issuer needs a successor" })).toContainText(
    "old in pki-root/",
  );
  await expect(finding).toHaveCount(0);
  await page.getByRole("link", { name: "late.example.com in pki-root/" }).click();
  await expect(dialog(page)).toContainText("Rolelate");
});
