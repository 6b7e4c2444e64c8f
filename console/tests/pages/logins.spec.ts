// LDAP, GitHub and AWS logins: their setup under Access and as tasks, the login page, and lockout.

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Page } from "@playwright/test";
import { BIND_DN, BIND_PASSWORD, Directory, GROUP_DN, USER_DN } from "../support/directory";
import { test as base, click, control, dialog, read, submit, toast } from "../support/forms";
import { button } from "../support/tasks";
import { choose, confirmDialog, expect, expectAccessible, logIn, settle, visit } from "../support/test";

const ORGANIZATION = { id: 7, login: "example" };
const GITHUB_ROUTES = new Map<string | undefined, unknown>([
  ["/orgs/example", ORGANIZATION],
  ["/user", { id: 1, login: "octocat" }],
  ["/user/orgs", [ORGANIZATION]],
  ["/user/teams", [{ id: 2, name: "Web Team", slug: "web-team", organization: ORGANIZATION }]],
]);

const test = base.extend<{ directory: Directory; providerUrl: string }>({
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern.
  directory: async ({}, use) => {
    const directory = await Directory.start();
    await use(directory);
    await directory.stop();
  },
  // A server with the routes of GitHub that a login calls. It also keeps the AWS tests on this host.
  // biome-ignore lint/correctness/noEmptyPattern: as above.
  providerUrl: async ({}, use) => {
    const server = createServer(({ url, headers }, response) => {
      const body = GITHUB_ROUTES.get(url?.split("?")[0]);
      const isAllowed = url?.startsWith("/orgs/") || headers.authorization?.endsWith(" ghp_valid");
      response.writeHead(!body ? 404 : isAllowed ? 200 : 401, { "Content-Type": "application/json" });
      response.end(JSON.stringify(body && isAllowed ? body : { message: "Bad credentials" }));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    server.close().closeAllConnections();
  },
});

const field = (page: Page, name: string) => page.getByRole("textbox", { name, exact: true });
const openTab = (page: Page, name: string) =>
  page.getByRole("navigation", { name: "Parts of the auth method" }).getByRole("link", { name }).click();

async function enable(page: Page, label: string): Promise<void> {
  await click(page, "Enable a method");
  await control(page, "Method").selectOption({ label });
  await submit(page, "Enable");
  await toast(page, "Enabled the auth method");
}

async function addMapping(page: Page, noun: string, values: Record<string, string>): Promise<void> {
  await click(page, `New ${noun}`);
  for (const [label, value] of Object.entries(values)) await control(page, label).fill(value);
  await submit(page, "Create");
  await toast(page, `Created the ${noun}`);
}

test("LDAP is set up and checked, and its users log in, are locked out and are told of an outage", async ({
  page,
  cluster,
  namespace,
  directory,
  context,
}) => {
  await logIn(page, cluster, "root", `/access/auth?namespace=${namespace}`);
  await enable(page, "LDAP");
  const settings = {
    URL: directory.url,
    "CA certificate": directory.ca,
    "Bind DN": BIND_DN,
    "Bind password": BIND_PASSWORD,
    "User DN": USER_DN,
    "User attribute": "uid",
    "Group DN": GROUP_DN,
  };
  for (const [label, value] of Object.entries(settings)) await control(page, label).fill(value);
  await dialog(page).getByLabel("Use StartTLS").check();
  await confirmDialog(page, "Save");
  await addMapping(page, "group", { Name: "dev", Policies: "web" });
  await submit(page, "Close");

  await test.step("an edit keeps the other settings, and the bind password", async () => {
    await openTab(page, "Users");
    await addMapping(page, "user", { Name: "bob", Groups: "dev" });
    await click(page, "Edit");
    await control(page, "Policies").fill("extra");
    await submit(page, "Save");
    await toast(page, "Saved the user bob");
    expect(await read(cluster, `${namespace}/auth/ldap/users/bob`)).toEqual({ groups: "dev", policies: ["extra"] });
    await submit(page, "Close");
    await cluster.vault(`${namespace}/auth/ldap/config`, { token_ttl: 600, request_timeout: 7 });
    const before = await read(cluster, `${namespace}/auth/ldap/config`);
    await openTab(page, "Configuration");
    await click(page, "Edit");
    await control(page, "Policies").fill("staff");
    await confirmDialog(page, "Save");
    expect(await read(cluster, `${namespace}/auth/ldap/config`)).toEqual({ ...before, token_policies: ["staff"] });
  });

  await openTab(page, "Check");
  await field(page, "Username").fill("alice");
  await button(page, "Check the directory").click();
  await expect(page.getByRole("main")).toContainText(/The check passed.*TLS.*uid=alice.*dev.*staff.*web/s);
  await expectAccessible(page);
  await openTab(page, "Lockout");
  await click(page, "Change");
  await control(page, "Locked for").fill("1h");
  await confirmDialog(page, "Save");
  await click(page, "Change");
  await control(page, "Failed logins").fill("1");
  await confirmDialog(page, "Save");
  await expect(page.getByText("After 1 failed login, a name is locked for 1h.")).toBeVisible();

  // Another origin has another session.
  const login = await context.newPage();
  await login.goto(`${cluster.info.nodes[0]?.api}/ui/?namespace=${namespace}`);
  await expect(login.getByRole("radio", { name: "LDAP" })).toBeChecked();
  async function tryPassword(password: string) {
    await field(login, "Username").fill("alice");
    await field(login, "Password").fill(password);
    await button(login, "Log in").click();
  }
  await tryPassword("wrong");
  await expect(login.getByRole("alert")).toContainText("Invalid credentials");
  await tryPassword("alice-password");
  await expect(login.getByRole("alert")).toContainText("may be locked after too many failed logins");
  await page.reload();
  await expect(page.getByRole("table", { name: "Locked out" })).toContainText("alice");
  await expectAccessible(page);
  await button(page, "Unlock").click();
  await confirmDialog(page, "Unlock");
  await expect(page.getByText("Nobody is locked out")).toBeVisible();
  await tryPassword("alice-password");
  await expect(button(login, "Account: alice")).toBeVisible();

  await choose(login, /^Account/, "Log out");
  await directory.stop();
  await tryPassword("alice-password");
  await expect(login.getByRole("alert")).toContainText(/could not be checked with the directory.*refused/s);
});

test("single sign-on is set up with a directory, tested, changed and removed", async ({
  page,
  cluster,
  namespace,
  directory,
}) => {
  await logIn(page, cluster, "root", `/people/sso?namespace=${namespace}`);
  await page.getByRole("radio", { name: "LDAP" }).check();
  const settings = { "CA certificate": directory.ca, "Bind DN": BIND_DN, "User DN": USER_DN, "Group DN": GROUP_DN };
  for (const [label, value] of Object.entries(settings)) await field(page, label).fill(value);
  await field(page, "Bind password").fill("wrong");
  await page.getByRole("group", { name: "Servers" }).getByRole("combobox").fill(directory.url);
  await button(page, "Review").click();
  await button(page, "Set up single sign-on").click();
  await expect(page.getByRole("alert")).toContainText("The settings are stored");
  await expect(page.getByRole("main")).not.toContainText("Nothing has been changed");
  await button(page, "Back").click();
  await field(page, "Bind password").fill(BIND_PASSWORD);
  await button(page, "Review").click();
  await button(page, "Set up single sign-on").click();
  await click(page, "Change");
  await page.getByRole("group", { name: "Groups of administrators" }).getByRole("combobox").fill("dev");
  await button(page, "Review").click();
  await button(page, "Save changes").click();
  await field(page, "Username").fill("alice");
  await field(page, "Password").fill("alice-password");
  await button(page, "Test login").click();
  await expect(page.getByRole("main")).toContainText(/The login works.*alice.*dev.*AdministratorYes/s);
  await expectAccessible(page);
  await click(page, "Change");
  await page.getByRole("group", { name: "Named administrators" }).getByRole("combobox").fill("alice");
  await button(page, "Review").click();
  await button(page, "Save changes").click();
  await expect(button(page, "Test login")).toBeVisible();
  await expect(page.getByRole("main")).toContainText("Named administratorsalice");
  await visit(page, `/people?namespace=${namespace}`);
  await expect(page.getByRole("row", { name: /alice/ })).toContainText("LDAP");
  await click(page, "Single sign-on");
  await expect(page.getByRole("radio", { name: "LDAP" })).toBeChecked();
  await choose(page, "More actions", "Remove single sign-on");
  await dialog(page).getByRole("textbox").fill("remove");
  await confirmDialog(page, "Remove");
  expect(Object.keys(await read(cluster, `${namespace}/sys/auth`))).toEqual(["token/"]);
});

test("GitHub is set up, and a member logs in with a token", async ({ page, cluster, namespace, providerUrl }) => {
  await logIn(page, cluster, "root", `/access/auth?namespace=${namespace}`);
  await enable(page, "GitHub");
  await control(page, "Base URL").fill(providerUrl);
  await control(page, "Organization").fill("example");
  await confirmDialog(page, "Save");
  await addMapping(page, "team", { Name: "web-team", Policies: "web" });
  await click(page, "Edit");
  await control(page, "Policies").fill("deploy");
  await submit(page, "Save");
  await toast(page, "Saved the team web-team");
  expect((await read(cluster, `${namespace}/auth/github/map/teams/web-team`)).value).toBe("web,deploy");
  await submit(page, "Close");

  await choose(page, /^Account/, "Log out");
  await page.goto(`${cluster.url}/ui/?namespace=${namespace}&with=github`);
  await field(page, "Personal access token").fill("ghp_revoked");
  await button(page, "Log in").click();
  await expect(page.getByRole("alert")).toContainText(/token/i);
  await expectAccessible(page);
  await field(page, "Personal access token").fill("ghp_valid");
  await button(page, "Log in").click();
  await expect(button(page, "Account: octocat")).toBeVisible();
  expect(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]))).not.toContain("ghp_");
});

test("an AWS application is connected, and edits keep its role and the stored key", async ({
  page,
  cluster,
  namespace,
  providerUrl,
}) => {
  const arn = "arn:aws:iam::123456789012:role/web";
  await cluster.vault(`${namespace}/sys/mounts/secret`, { type: "kv-v2" });
  await logIn(page, cluster, "root", `/applications/new?namespace=${namespace}`);
  await field(page, "Name").fill("web");
  await field(page, "directory 1").fill("web/");
  await page.getByRole("radio", { name: /^AWS/ }).check();
  await field(page, "IAM role or user").fill(arn);
  await page.getByLabel("Recognize it by").selectOption({ label: "Its name" });
  await field(page, "Endpoint of STS and IAM").fill(providerUrl);
  await field(page, "Access key ID").fill("AKIAEXAMPLEEXAMPLE00");
  await field(page, "Secret access key").fill("not-a-real-key");
  await button(page, "Review").click();
  await button(page, "Connect application").click();
  await expect(page.getByText("web is connected")).toBeVisible();

  const [rolePath, configPath] = [`${namespace}/auth/aws/role/web`, `${namespace}/auth/aws/config/client`];
  const [role, config] = [await read(cluster, rolePath), await read(cluster, configPath)];
  expect(role).toMatchObject({ bound_iam_principal_arn: [arn], resolve_aws_unique_ids: false });
  expect(config).toMatchObject({ sts_endpoint: providerUrl, secret_key_set: true });
  await visit(page, `/access/auth?namespace=${namespace}&mount=auth/aws/&role=web&form=role`);
  await control(page, "Token TTL").fill("5m");
  await submit(page, "Save");
  await toast(page, "Saved the role web");
  expect(await read(cluster, rolePath)).toEqual({ ...role, token_ttl: 300 });
  await visit(page, `/access/auth?namespace=${namespace}&mount=auth/aws/&tab=config&form=config`);
  await control(page, "Server ID").fill("secrets.example.org");
  await confirmDialog(page, "Save");
  expect(await read(cluster, configPath)).toEqual({ ...config, iam_server_id_header_value: "secrets.example.org" });

  await test.step("the auth method is not taken for an AWS secrets engine", async () => {
    for (const path of ["/aws", "/access/mounts", "/applications/new"]) {
      await visit(page, `${path}?namespace=${namespace}`);
      await settle(page);
      await expect(page.getByRole("main")).not.toContainText("auth/aws");
    }
  });
});
