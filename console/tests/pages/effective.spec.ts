// Effective access, every kind of grant, end dates, providers' groups and linked logins.

import { generateKeyPairSync, sign } from "node:crypto";
import type { Page } from "@playwright/test";
import type { Cluster } from "../support/cluster";
import { button, field, fillIn, items, review, rows, ruleOutAll, shownCommand, typeAndConfirm } from "../support/tasks";
import { choose, confirmDialog, expect, expectAccessible, logIn, test, visit } from "../support/test";

// End dates are entered in local time.
test.use({ timezoneId: "Asia/Tokyo" });

const item = (page: Page, list: string, text: string | RegExp) => items(page, list).filter({ hasText: text });

const logInAs = async (cluster: Cluster, name: string, mount = "userpass", password = "demo") =>
  (await cluster.vault(`auth/${mount}/login/${name}`, { password })).auth;

const statusOf = async (cluster: Cluster, path: string, token: string, body?: object) =>
  (await cluster.send(`/v1/${path}`, body, { token })).status;

/** Enables a JWT auth method, and returns a function that logs in there. */
async function enableProvider(cluster: Cluster, path: string) {
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  await cluster.vault(`sys/auth/${path}`, { type: "jwt" });
  await cluster.vault(`auth/${path}/config`, {
    jwt_validation_pubkeys: [publicKey.export({ type: "spki", format: "pem" })],
  });
  await cluster.vault(`auth/${path}/role/people`, {
    role_type: "jwt",
    user_claim: "sub",
    groups_claim: "groups",
    bound_audiences: ["c"],
  });
  return async (sub: string, groups: string[]) => {
    const now = Math.floor(Date.now() / 1000);
    const parts = [{ alg: "RS256" }, { sub, groups, aud: "c", iat: now, exp: now + 600 }];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    const jwt = `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
    return (await cluster.vault(`auth/${path}/login`, { role: "people", jwt })).auth;
  };
}

test("a team gets every kind of grant and member, and an edit keeps them", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1, demo: true });
  const logInAtStaff = await enableProvider(cluster, "staff");
  await enableProvider(cluster, "partners");
  await cluster.vault("eu/sys/mounts/sites", { type: "kv-v2" });
  await cluster.vault("sys/policies/acl/extra", { policy: 'path "secret/data/extra/*" { capabilities = ["read"] }' });
  await cluster.put("shared/db", "x");
  async function stored(name: string) {
    const { access, grants, provider_groups, users } = await cluster.native("tasks/teams/show", { name });
    return { access, grants, provider_groups, users };
  }
  /** Saves the reviewed form, and expects its commands to do the same to a second team. */
  async function save(label: string) {
    const commands = await shownCommand(page);
    await button(page, label).click();
    await expect(items(page, "Objects").first()).toBeVisible();
    await cluster.shell(`set -e; ${commands.replaceAll(" site ", " twin ")}`);
    expect(await stored("twin")).toEqual(await stored("site"));
  }

  await logIn(page, cluster, "root", "/people/teams/new");
  await page.getByText("Single secrets, keys, roles and policies").click();
  for (const noun of ["directory", "directory", "group"]) await button(page, `Add ${noun}`).click();
  await fillIn(page, {
    Name: "site",
    "directory 1": "eu/sites//web/",
    "directory 2": "web/prod/",
    "directory 3": "web/",
    "secret 1": "shared/db",
    "operation 1": "transit/encrypt/orders",
    "policy 1": "extra",
    "group 1": "auth/staff//C++ Devs",
    "group 2": "ops",
    "person 1": "ken",
    "End date of person 1": "2099-03-01T09:00",
  });
  await field(page, "Access to directory 3").selectOption("write");
  await field(page, "Provider of group 2").selectOption("partners");
  await page.getByRole("checkbox", { name: /^Auditor/ }).check();
  await expectAccessible(page);
  await review(page);
  await expect(item(page, "Gains and losses", "ken")).toContainText("Gainsshared/dbread");
  await expectAccessible(page);
  await save("Add team");
  await expect(item(page, "Effective access", /^web\/prod\//)).toHaveText("web/prod/read, list, read-metadata");
  await expect(item(page, "Effective access", /^extra\//)).toHaveText("extra/read");
  await expect(item(page, "Members", "ops")).toContainText("auth/partners/");
  await expect(item(page, "Members", "ken")).toContainText("until 2099-03-01 09:00:00");
  await expectAccessible(page);
  const { client_token: token } = await logInAs(cluster, "ken");
  expect(await statusOf(cluster, "secret/data/shared/db", token)).toBe(200);
  expect(await statusOf(cluster, "secret/data/web/prod/db", token, { data: { a: "b" } })).toBe(403);
  const before = await stored("site");
  expect(Date.parse(before.users[0].until)).toBe(Date.UTC(2099, 2, 1));
  expect(before.grants).toHaveLength(4);

  await page.getByRole("link", { name: "Change" }).click();
  await field(page, "directory 1").fill("blog/");
  await review(page);
  await save("Save changes");
  expect({ ...(await stored("site")), access: [] }).toEqual({ ...before, access: [] });

  await page.getByRole("link", { name: "Change" }).click();
  for (const noun of ["secret", "operation", "policy"]) await button(page, `Remove ${noun} 1`).click();
  await page.getByRole("checkbox", { name: /^Auditor/ }).uncheck();
  await field(page, "End date of person 1").clear();
  await review(page);
  await save("Save changes");
  expect(await statusOf(cluster, "secret/data/shared/db", token)).toBe(403);
  expect((await stored("site")).users[0].until).toBeUndefined();

  await test.step("a provider's group has its confirmation time, and becomes stale", async () => {
    const { entity_id } = await logInAtStaff("bjarne", ["C++ Devs"]);
    await visit(page, `/people/person?id=${entity_id}`);
    await expect(item(page, "Teams and groups", "auth/staff/")).toContainText(
      "C++ Devsauth/staff/, confirmed just now",
    );
    await expect(item(page, "Effective access", /^web\/prod\//)).toBeVisible();
    await expectAccessible(page);
    await visit(page, "/access/auth?mount=auth/staff/&form=tune");
    await field(page, "Maximum age of groups").fill("1s");
    await confirmDialog(page, "Save");
    await visit(page, `/people/person?id=${entity_id}`);
    // The login can be less than a second old, and the page shows the state at its load.
    await expect(async () => {
      await page.reload();
      await expect(item(page, "Teams and groups", "auth/staff/")).toContainText("Stale", { timeout: 2_000 });
    }).toPass({ timeout: 15_000 });
    await expect(item(page, "Effective access", /^web\/prod\/read/)).toHaveCount(0);
  });
});

test("an application gets one secret, which is not taken for a directory", async ({ page, cluster }) => {
  await cluster.put("single/db", "x");
  await logIn(page, cluster, "ada", "/applications/new");
  await fillIn(page, { Name: "single", "directory 1": "single/db" });
  await page.getByRole("radio", { name: /AppRole/ }).check();
  await button(page, "Review").click();
  await expect(page.getByRole("alert")).toContainText("secret");
  await page.getByText("Single secrets, keys, roles and policies").click();
  await fillIn(page, { "directory 1": "", "secret 1": "single/db" });
  await review(page);
  await button(page, "Connect application").click();
  await expect(page.getByText("It can log in and has its access")).toBeVisible();
  await expect(item(page, "Effective access", "single/")).toHaveText(/^single\/dbread/);
  await expectAccessible(page);
  await page.getByRole("link", { name: "Done" }).click();
  await page.getByRole("link", { name: "Change" }).click();
  await review(page);
  await expect(page.getByRole("heading", { name: "No changes" })).toBeVisible();
  await cluster.native("tasks/apps/remove", { name: "single" });
});

test("leaving a group that denies says first that it widens access", async ({ page, cluster }) => {
  const rule = (path: string, capability: string) => ({
    policy: `path "secret/data/${path}" { capabilities = ["${capability}"] }`,
  });
  await cluster.vault("sys/policies/acl/wide", rule("wide/*", "read"));
  await cluster.vault("sys/policies/acl/barred", rule("wide/prod/*", "deny"));
  await cluster.vault("auth/userpass/users/intern", { password: "demo", token_policies: "wide" });
  const member_entity_ids = [(await logInAs(cluster, "intern")).entity_id];
  const { id } = (await cluster.vault("identity/group", { name: "barred", policies: ["barred"], member_entity_ids }))
    .data;
  await logIn(page, cluster, "ada", `/access/groups?group=${id}&form=group`);
  await button(page, "Remove intern").click();
  await button(page, "Save").click();
  await expect(page.getByText("This widens access")).toBeVisible();
  await expect(item(page, "Gains and losses", "intern")).toContainText("Gainswide/prod/read");
  await confirmDialog(page, "Cancel");
  expect((await cluster.vault(`identity/group/id/${id}`)).data).toMatchObject({ member_entity_ids });
  await button(page, "Cancel").click();
  await confirmDialog(page, "Discard");
  await button(page, "Delete").click();
  await expect(page.getByText("This widens access")).toBeVisible();
  await expectAccessible(page);
  await confirmDialog(page, "Delete");

  await test.step("a new group, and a policy's edit and deletion, show who gains and loses", async () => {
    await visit(page, "/access/groups?form=group");
    await fillIn(page, { Name: "barred", Policies: "barred", Members: member_entity_ids[0] });
    await button(page, "Create").click();
    await expect(item(page, "Gains and losses", "intern")).toContainText("Loseswide/prod/read");
    await confirmDialog(page, "Change access");
    await expect(page.getByText("Created the group barred")).toBeVisible();
    await expect(button(page, "Delete")).toBeVisible();

    await visit(page, "/access/policies?name=barred");
    await page.locator(".editor textarea").fill(rule("wide/test/*", "deny").policy);
    await button(page, "Review").click();
    await expect(item(page, "Gains and losses", "intern")).toContainText("Gainswide/prod/readLoseswide/test/read");
    await expectAccessible(page);
    await confirmDialog(page, "Save");
    await button(page, "Delete the policy").click();
    await expect(page.getByText("This widens access")).toBeVisible();
    await confirmDialog(page, "Delete");
    await cluster.vault("identity/group/name/barred", undefined, { method: "DELETE" });
  });
});

test("offboarding covers linked logins, and is unsure while an auth method is open", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.put("db", "x");
  await cluster.vault("sys/policies/acl/reader", { policy: 'path "secret/data/db" { capabilities = ["read"] }' });
  for (const [mount, name] of [
    ["userpass", "joan"],
    ["lab", "joan"],
    ["guests", "jc"],
  ]) {
    await cluster.vault(`sys/auth/${mount}`, { type: "userpass" });
    await cluster.vault(`auth/${mount}/users/${name}`, { password: "demo", token_policies: "reader" });
  }
  const { entity_id } = await logInAs(cluster, "joan");
  const { client_token: token } = await logInAs(cluster, "joan", "lab");
  await cluster.vault("secret/data/db", undefined, { token });

  await logIn(page, cluster, "root", `/people/person?id=${entity_id}`);
  await button(page, "Link a login").click();
  await field(page, "Login").fill("cn:joan");
  await review(page);
  await confirmDialog(page, "Link");
  await button(page, "Unlink cn:joan").click();
  await confirmDialog(page, "Unlink");
  await expect(items(page, "Logins")).toHaveCount(1);
  await expectAccessible(page);
  await item(page, "Suggested links", "auth/lab/").getByRole("button", { name: "Link" }).click();
  await expectAccessible(page);
  await confirmDialog(page, "Link");
  await expect(items(page, "Logins")).toHaveCount(2);

  await page.getByRole("link", { name: "Offboard" }).click();
  await button(page, "Offboard").click();
  await typeAndConfirm(page, "joan", "Offboard");
  await expect(page.getByText("joan is locked out of the linked logins")).toBeVisible();
  expect(await statusOf(cluster, "secret/data/db", token)).toBe(403);
  await expect(rows(page, "Rotation checklist")).toHaveText([/db/]);
  await expect(item(page, "Open questions", "auth/guests/")).toBeVisible();
  await expectAccessible(page);
  await cluster.put("db", "rotated");
  await button(page, "Check again").click();
  await expect(page.getByText("No secret was found, but the search is incomplete")).toBeVisible();
  await ruleOutAll(page);
  await expect(page.getByText("Nothing to rotate")).toBeVisible();

  await test.step("the overview includes what a linked certificate read", async () => {
    await cluster.shell("conclave get db");
    const principal = "uri:conclave-dev://client";
    await cluster.vault(`identity/entity/id/${entity_id}`, { certificate_principals: [principal] });
    await visit(page, "/overview");
    await expect(item(page, "Findings", "joan")).toContainText("1 secret to rotate");
  });
});

test("people are listed with teams and activity, and change their own password", async ({ page, cluster }) => {
  await cluster.native("tasks/users/add", { name: "frances", password: "demo", policies: ["platform"] });
  await logIn(page, cluster, { token: (await logInAs(cluster, "frances")).client_token }, "/people");
  await expect(rows(page, "People").filter({ hasText: "barbara" })).toContainText("payments");
  await expect(rows(page, "People").filter({ hasText: "frances" })).toContainText("just now");
  await expectAccessible(page);
  await choose(page, /^Account/, "Change password");
  const password = "a longer password";
  await fillIn(page, { "Current password": "wrong", "New password": password, "New password again": password });
  await button(page, "Change password").click();
  await expect(page.getByRole("alert")).toContainText("password");
  await field(page, "Current password").fill("demo");
  await confirmDialog(page, "Change password");
  await logInAs(cluster, "frances", "userpass", password);
  await cluster.native("tasks/users/remove", { name: "frances" });

  await test.step("the list of teams has current names", async () => {
    const { id } = (await cluster.vault("identity/entity", { name: "jean.jennings" })).data;
    await cluster.shell(`conclave team create eniac --read eniac/ --user ${id}`);
    await cluster.vault(`identity/entity/id/${id}`, { name: "jean.bartik" });
    await page.evaluate(() => localStorage.clear());
    await logIn(page, cluster, "root", "/people/teams");
    await expect(rows(page, "Teams").filter({ hasText: "eniac" })).toContainText("jean.bartik");
    await cluster.native("tasks/teams/remove", { name: "eniac" });
  });
});
