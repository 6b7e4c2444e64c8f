// The People section: users, teams, single sign-on and offboarding.

import type { Cluster } from "../support/cluster";
import {
  button,
  copied,
  field,
  fillIn,
  items,
  loseResponse,
  outcomesOf,
  review,
  rows,
  ruleOutAll,
  shownCommand,
  typeAndConfirm,
  withProvider,
} from "../support/tasks";
import { choose, confirmDialog, expect, expectAccessible, logIn, test, visit } from "../support/test";

const HTML = "<img src=x><b id=injected>";

const logInAs = (cluster: Cluster, name: string, password: string) =>
  cluster.send(`/v1/auth/userpass/login/${name}`, { password });

const statusOf = async (cluster: Cluster, path: string, token?: string) =>
  (await cluster.send(`/v1/${path}`, undefined, { token })).status;

test("a new user gets access through a team, which is repeated, changed and removed", async ({ page, cluster }) => {
  for (const name of ["ledger/db", "ledger-old/db", "books/db"]) await cluster.put(name, "x");
  await logIn(page, cluster, "ada", "/people");
  await button(page, "Add user").click();
  await field(page, "Username").fill("edsger");
  await review(page);
  expect(await statusOf(cluster, "auth/userpass/users/edsger")).toBe(404);
  await page.getByRole("dialog").getByRole("button", { name: "Add user" }).click();
  const password = await copied(page, "Copy the password");
  expect(await page.content()).not.toContain(password);
  await confirmDialog(page, "Done");
  await expect(rows(page, "People").filter({ hasText: "edsger" })).toContainText("Active");
  const token = (await logInAs(cluster, "edsger", password)).body.auth.client_token;

  const settings = { Name: "ledger", "directory 1": "ledger", "person 1": "edsger" };
  await visit(page, "/people/teams/new");
  await fillIn(page, { ...settings, "directory 1": "ledger/*" });
  await button(page, "Review").click();
  await expect(page.getByRole("alert")).toContainText("is not a valid prefix");
  await fillIn(page, settings);
  const policy = (await review(page)).filter({ hasText: "acl/team-ledger" });
  await policy.locator("summary").click();
  await expect(policy).toContainText('path "secret/data/ledger/*"');
  await expectAccessible(page);
  expect(await statusOf(cluster, "sys/policies/acl/team-ledger")).toBe(404);
  const command = await shownCommand(page);
  await button(page, "Add team").click();
  await expect(items(page, "Granted")).toHaveText(["ledger/Read and write"]);
  await expect(items(page, "Objects").first()).toContainText("Intact");
  expect(await statusOf(cluster, "secret/data/ledger/db", token)).toBe(200);
  expect(await statusOf(cluster, "secret/data/ledger-old/db", token)).toBe(403);
  expect(await outcomesOf(cluster, command)).toEqual(["unchanged"]);

  await test.step("repeating changes nothing, and other settings are a conflict", async () => {
    await visit(page, "/people/teams/new");
    await fillIn(page, { ...settings, "directory 1": "books" });
    await button(page, "Review").click();
    await expect(page.getByRole("alert")).toContainText("Nothing was changed");
    await fillIn(page, settings);
    await review(page);
    await expect(page.getByRole("heading", { name: "No changes" })).toBeVisible();
    await button(page, "Continue").click();
  });

  await page.getByRole("link", { name: "Change" }).click();
  await field(page, "directory 1").fill("books");
  await review(page);
  const change = await shownCommand(page);
  await button(page, "Save changes").click();
  await expect(items(page, "Objects").first()).toBeVisible();
  expect(change).toBe("conclave team update ledger --write books --revoke ledger/");
  expect(await statusOf(cluster, "secret/data/ledger/db", token)).toBe(403);
  expect(await statusOf(cluster, "secret/data/books/db", token)).toBe(200);

  await choose(page, "More actions", "Remove team");
  await expect(items(page, "Gains and losses").filter({ hasText: "edsger" })).toContainText("Losesbooks/");
  await page.route("**/tasks/teams/remove", async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...(await response.json()), warnings: ["a lease remains"] } });
  });
  await typeAndConfirm(page, "ledger", "Remove team");
  await visit(page, "/people/teams");
  await expect(page.getByRole("main")).toContainText("A lease remains");
  await button(page, "Dismiss").click();
  await expect(rows(page, "Teams").filter({ hasText: "payments" })).toBeVisible();
  expect(await statusOf(cluster, "secret/data/books/db", token)).toBe(403);
});

test("an interrupted team is finished, and a concurrent change is not overwritten", async ({ page, cluster }) => {
  const team = (prefix: string) => ({ name: "halfway", access: [{ prefix, level: "read" }], users: ["ken"] });
  // Each request of a task spends a use of the token.
  for (let uses = 2; (await statusOf(cluster, "sys/policies/acl/team-halfway")) === 404; uses++) {
    const { auth } = await cluster.vault("auth/token/create", { policies: ["platform"], num_uses: uses });
    const { status } = await cluster.send("/conclave/v1/tasks/teams/add", team("a"), { token: auth.client_token });
    expect(status).not.toBe(200);
  }
  await logIn(page, cluster, "ada", "/people/teams/team?name=halfway");
  await expect(page.getByText("The setup is incomplete")).toBeVisible();
  await page.getByRole("link", { name: "Finish" }).click();
  await review(page);
  await loseResponse(page, "teams/change");
  await button(page, "Save changes").click();
  await expect(page.getByRole("alert")).toContainText("The task was interrupted");
  await button(page, "Repeat and finish").click();
  await expect(page.locator(".page-header")).toContainText("Active");

  await page.getByRole("link", { name: "Change" }).click();
  await field(page, "directory 1").fill("mine");
  await review(page);
  await cluster.native("tasks/teams/change", team("theirs"));
  await button(page, "Save changes").click();
  await expect(page.getByRole("alert")).toContainText("Nothing was changed");
  expect((await cluster.native("tasks/teams/show", { name: "halfway" })).access).toMatchObject([{ prefix: "theirs/" }]);
  await cluster.native("tasks/teams/remove", { name: "halfway" });
});

test("a dry run is not shown for settings that changed while it ran", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada", "/people/teams/new");
  await fillIn(page, { Name: "hasty", "directory 1": "first", "person 1": "ken" });
  await page.route(
    "**/tasks/teams/add",
    async (request) => {
      await field(page, "directory 1").fill("second");
      await request.continue();
    },
    { times: 1 },
  );
  await button(page, "Review").click();
  await expect(page.getByRole("alert")).toContainText("The settings changed during the check");
  await review(page);
  await expect(items(page, "Granted")).toHaveText(["second/Read and write"]);
});

test("each task names the permissions that a user lacks", async ({ page, cluster }) => {
  const policy = `path "identity/*" { capabilities = ["read", "list"] }
    path "sys/auth" { capabilities = ["read"] }
    path "sys/policies/acl/*" { capabilities = ["read", "list"] }
    path "secret/metadata/*" { capabilities = ["list"] }`;
  await logIn(page, cluster, await cluster.createToken(policy));
  for (const [path, values, missing] of [
    ["/people/teams/new", { Name: "denied", "directory 1": "a" }, "sys/policies/acl/team-denied"],
    [
      "/people/sso",
      { "Issuer URL": cluster.url, "Client ID": "a", "Client secret": "b" },
      "sys/policies/acl/sso-admin",
    ],
    [
      "/applications/new",
      { Name: "denied", "directory 1": "a", "Kubernetes namespace": "a", "Service account": "b" },
      "role/denied",
    ],
  ] as const) {
    await page.goto(`${cluster.url}/ui${path}`);
    await fillIn(page, values);
    await button(page, "Review").click();
    await expect(page.getByRole("list", { name: "Missing permissions" }), path).toContainText(missing);
  }
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "People" }).click();
  await confirmDialog(page, "Discard");
  await button(page, "Add user").click();
  await field(page, "Username").fill("denied");
  await button(page, "Review").click();
  await expect(page.getByRole("list", { name: "Missing permissions" })).toContainText("auth/userpass/users/denied");
  await expectAccessible(page);
  await confirmDialog(page, "Cancel");

  await visit(page, "/people/person?id=barbara");
  await expect(page.getByText("Not everything is known")).toBeVisible();
  await expect(page.locator(".card").filter({ hasText: "Live credentials" })).toContainText("Unknown");
  await page.getByRole("link", { name: "Offboard" }).click();
  await expect(page.getByText(/This needs .*update on identity\/entity\/id\//)).toBeVisible();
});

test("single sign-on is set up, and a test login keeps the administrator's session", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await withProvider(cluster, async (issuer) => {
    await logIn(page, cluster, "root", "/people/sso");
    const callback = page.getByText(`${cluster.url}/ui/vault/auth/oidc/oidc/callback`, { exact: true });
    await expect(callback).toBeVisible();
    await fillIn(page, {
      "Issuer URL": `${issuer}/wrong`,
      "Client ID": "conclave",
      "Client secret": "client-secret",
      "group 1": HTML,
    });
    await button(page, "Review").click();
    await expect(page.getByRole("alert")).toContainText("discovery");
    await field(page, "Issuer URL").fill(issuer);
    await review(page);
    await expect(callback).toBeVisible();
    expect(await page.content()).not.toContain('"client-secret"');
    await button(page, "Set up single sign-on").click();
    await expect(button(page, "Test login")).toBeVisible();

    await test.step("other pages know the new auth method without a reload", async () => {
      await visit(page, "/overview");
      await expect(items(page, "Setup steps").first()).toContainText("Done");
      await cluster.vault("sys/auth/workloads", { type: "jwt" });
      await visit(page, "/access/groups?form=group");
      await field(page, "Name").fill("ops");
      await field(page, "Its members are").selectOption("external");
      await button(page, "Create").click();
      await field(page, "The group's name at the provider").fill("Ops Team");
      await field(page, "Auth method").selectOption("auth/workloads/");
      await button(page, "Link").click();
      await expect(page.getByText("Ops Team at auth/workloads/")).toBeVisible();
      await visit(page, "/people/sso");
    });

    const session = () => page.evaluate(() => localStorage["conclave.session"]);
    const before = await session();
    await button(page, "Test login").click();
    await page.getByRole("link", { name: "Cancel" }).click();
    await expect(page.getByRole("alert")).toContainText("The identity provider refused the login");
    await button(page, "Test login").click();
    await page.locator("[name=login]").fill(HTML);
    await page.locator("[name=password]").fill("any");
    await page.getByRole("button", { name: "Sign-in" }).click();
    const login = page.waitForResponse(/\/v1\/auth\/oidc\/oidc\/callback/).then((response) => response.json());
    await page.getByRole("button", { name: "Continue" }).click();
    await expect(page.getByText("The login works")).toBeVisible();
    await expect(page).toHaveURL(`${cluster.url}/ui/people/sso`);
    expect(await session()).toBe(before);
    expect(await statusOf(cluster, "auth/token/lookup-self", (await login).auth.client_token)).toBe(403);
    await expectAccessible(page);

    await page.getByRole("link", { name: "Change" }).click();
    await review(page);
    await expect(page.getByRole("heading", { name: "No changes" })).toBeVisible();
    expect(await outcomesOf(cluster, await shownCommand(page))).toEqual(["unchanged"]);
    await visit(page, "/people");
    await page.getByRole("link", { name: HTML }).click();
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(HTML);
    await expect(page.locator("img, #injected")).toHaveCount(0);

    await visit(page, "/people/sso");
    await choose(page, "More actions", "Remove single sign-on");
    await typeAndConfirm(page, "remove", "Remove");
    await expect(field(page, "Issuer URL")).toBeVisible();
    expect((await cluster.vault("sys/auth")).data).not.toHaveProperty(["oidc/"]);
  });
});

test("offboarding locks a person out, and revokes only the selected credentials", async ({ page, cluster }) => {
  const policy = `path "secret/data/leaver/*" { capabilities = ["read"] }
    path "auth/approle/role/+/secret-id" { capabilities = ["update"] }`;
  await cluster.vault("sys/policies/acl/leaver", { policy });
  await cluster.native("tasks/users/add", { name: "niklaus", password: "demo", policies: ["leaver"] });
  await cluster.put("leaver/db", "known");
  const token = (await logInAs(cluster, "niklaus", "demo")).body.auth.client_token;
  await cluster.vault("secret/data/leaver/db", undefined, { token });
  for (const role of ["nightly", "weekly"]) {
    await cluster.vault(`auth/approle/role/${role}`, {});
    await cluster.vault(`auth/approle/role/${role}/secret-id`, {}, { token });
  }
  const secretIdStatus = (role: string) => statusOf(cluster, `auth/approle/role/${role}/secret-id?list=true`);

  await logIn(page, cluster, "ada");
  await page.keyboard.press("Control+k");
  await expect(page.getByRole("combobox", { name: "Search secrets and commands" })).toBeFocused();
  await page.keyboard.type("nikla");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("niklaus");
  await expect(items(page, "Policies").first()).toContainText("secret/data/leaver/*");
  await expect(rows(page, "Live credentials")).toHaveCount(1);
  await page.getByRole("link", { name: "Offboard" }).click();
  await page.getByRole("checkbox", { name: /role\/nightly/ }).check();
  expect(await statusOf(cluster, "auth/token/lookup-self", token)).toBe(200);
  await loseResponse(page, "people/offboard");
  await button(page, "Offboard and revoke 1 credential").click();
  await expect(page.getByRole("dialog")).toContainText("or they may log in as a new person");
  await typeAndConfirm(page, "niklaus", "Offboard");
  await expect(page.getByRole("alert")).toContainText("The task was interrupted");
  await button(page, "Repeat and finish").click();
  await confirmDialog(page, "Offboard");
  await expect(page.getByText("niklaus is locked out")).toBeVisible();
  await expectAccessible(page);
  expect(await statusOf(cluster, "auth/token/lookup-self", token)).toBe(403);
  expect((await logInAs(cluster, "niklaus", "demo")).status).not.toBe(200);
  expect([await secretIdStatus("nightly"), await secretIdStatus("weekly")]).toEqual([404, 200]);
  await expect(rows(page, "Rotation checklist")).toHaveText([/leaver\/db.*In use/]);

  await page.reload();
  await ruleOutAll(page);
  await page.getByRole("checkbox", { name: /role\/weekly/ }).check();
  await button(page, "Revoke 1 credential").click();
  await confirmDialog(page, "Revoke");
  await expect(page.getByText("None is still valid")).toBeVisible();
  expect(await secretIdStatus("weekly")).toBe(404);
  await cluster.put("leaver/db", "rotated");
  await button(page, "Check again").click();
  await expect(page.getByText("Nothing to rotate")).toBeVisible();

  await page.getByRole("navigation", { name: "Breadcrumbs" }).getByRole("link", { name: "niklaus" }).click();
  await button(page, "Enable").click();
  await confirmDialog(page, "Enable");
  await choose(page, "More actions", "Reset password");
  await button(page, "Reset password").click();
  expect((await logInAs(cluster, "niklaus", await copied(page, "Copy the password"))).status).toBe(200);
  await confirmDialog(page, "Done");
  await choose(page, "More actions", "Remove user");
  await typeAndConfirm(page, "niklaus", "Remove user");
  expect(await statusOf(cluster, "auth/userpass/users/niklaus")).toBe(404);

  await visit(page, "/people/offboard?id=ada");
  await expect(page.getByText("You cannot offboard yourself")).toBeVisible();
});
