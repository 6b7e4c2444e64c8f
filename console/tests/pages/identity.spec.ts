// Identity tokens and the OIDC provider's objects.

import type { Page } from "@playwright/test";
import { click, control, dialog, read, submit, test, toast } from "../support/forms";
import { choose, confirmDialog, expect, expectAccessible, logIn, settle, visit } from "../support/test";

const TEMPLATE = '{\n  "name": {{identity.entity.name}}\n}';

async function copy(page: Page, name: string): Promise<string> {
  await submit(page, `Copy the ${name}`);
  return page.evaluate(() => navigator.clipboard.readText());
}

async function save(page: Page, button: string, message: string): Promise<void> {
  await submit(page, button);
  await toast(page, message);
}

test("a key and a role issue a token to a user who may do nothing else", async ({ page, cluster, namespace }) => {
  await logIn(page, cluster, "root", `/identity/issuer?namespace=${namespace}`);
  await click(page, "Change");
  await control(page, "Address").fill("https://secrets.example.org");
  await confirmDialog(page, "Save");
  const issuer = `https://secrets.example.org/v1/${namespace}/identity/oidc`;
  await expect(page.getByRole("group", { name: "Issuer URL" })).toContainText(issuer);
  await click(page, "Keys");
  await click(page, "New key");
  await control(page, "Name").fill("workloads");
  await control(page, "Algorithm").selectOption("ES256");
  await submit(page, "Add All (*)");
  await save(page, "Create", "Created the key workloads");
  await submit(page, "Rotate now");
  await confirmDialog(page, "Rotate");
  const states = page.getByRole("table", { name: "Published keys" }).locator(".badge");
  await expect(states).toHaveText(["Retired", "Signing", "Next"]);
  await expectAccessible(page);
  await submit(page, "Close");
  await click(page, "Token roles");
  await click(page, "New role");
  await control(page, "Name").fill("web");
  await control(page, "Key").selectOption("workloads");
  await control(page, "Template").fill(TEMPLATE);
  await save(page, "Create", "Created the role web");
  const role = await read(cluster, `${namespace}/identity/oidc/role/web`);
  expect(role).toMatchObject({ key: "workloads", template: TEMPLATE });
  await click(page, "Edit");
  await control(page, "TTL").fill("5m");
  await save(page, "Save", "Saved the role web");
  expect(await read(cluster, `${namespace}/identity/oidc/role/web`)).toEqual({ ...role, ttl: 300 });
  await submit(page, "Close");

  const policy = `path "identity/oidc/token/web" { capabilities = ["read"] }
    path "identity/oidc/introspect" { capabilities = ["update"] }`;
  await cluster.vault(`${namespace}/sys/policies/acl/web`, { policy });
  await cluster.vault(`${namespace}/sys/auth/userpass`, { type: "userpass" });
  await cluster.vault(`${namespace}/auth/userpass/users/joan`, { password: "demo", token_policies: "web" });
  const { auth } = await cluster.vault(`${namespace}/auth/userpass/login/joan`, { password: "demo" });
  await choose(page, /^Account/, "Log out");
  const denials: string[] = [];
  page.on("response", (response) => {
    if (response.status() === 403 && response.url().includes("/v1/")) denials.push(response.url());
  });
  await logIn(page, cluster, { token: auth.client_token }, "/identity");
  await expect(page.getByRole("navigation", { name: "Sections" }).getByRole("link")).toHaveText([
    "Token roles",
    "Introspect",
  ]);
  await click(page, "web");
  await submit(page, "Get a token");
  await expect(page.getByRole("group", { name: "Claims" })).toContainText(`"sub": "${auth.entity_id}"`);
  const token = await copy(page, "identity token");
  await expect(page.locator("body")).not.toContainText(token);
  await submit(page, "Close");
  await click(page, "Introspect");
  await page.getByLabel("Identity token").fill(token);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("main")).toContainText(new RegExp(`The token is valid.*${issuer}`, "s"));
  await page.getByLabel("Audience").fill("another");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("The token is not valid");
  expect(denials).toEqual([]);

  await test.step("creating a client names the capability that its check of the name lacks", async () => {
    const creating = 'path "identity/oidc/client/*" { capabilities = ["create", "update"] }';
    await cluster.vault(`${namespace}/sys/policies/acl/web`, { policy: creating });
    await visit(page, "/identity/clients?form=client");
    await control(page, "Name").fill("wiki");
    await submit(page, "Create");
    await expect(page.getByRole("alert")).toContainText("needs list on identity/oidc/client");
  });
});

test("a client has the settings to paste, and its secret is read only on request", async ({
  page,
  cluster,
  namespace,
}) => {
  const base = `${namespace}/identity/oidc`;
  const group = (await cluster.vault(`${namespace}/identity/group`, { name: "staff" })).data;
  const secretReads: string[] = [];
  page.on("request", (request) => {
    if (request.method() === "GET" && request.url().endsWith("/oidc/client/grafana")) secretReads.push(request.url());
  });
  await logIn(page, cluster, "root", `/identity/assignments?namespace=${namespace}&form=assignment`);
  await control(page, "Name").fill("employees");
  await submit(page, "Add staff");
  await save(page, "Create", "Created the assignment employees");
  await expect(dialog(page)).toContainText("Groupsstaff");
  expect((await read(cluster, `${base}/assignment/employees`)).group_ids).toEqual([group.id]);
  await visit(page, `/identity/scopes?namespace=${namespace}&form=scope`);
  await control(page, "Name").fill("profile");
  await control(page, "Template").fill(TEMPLATE);
  await save(page, "Create", "Created the scope profile");

  await cluster.vault(`${base}/provider/default`, { issuer: "https://id.example.org" });
  const provider = await read(cluster, `${base}/provider/default`);
  await visit(page, `/identity/providers?namespace=${namespace}&provider=default&form=provider`);
  await expect(control(page, "Address")).toHaveValue("https://id.example.org");
  await submit(page, "Add profile");
  await save(page, "Save", "Saved the provider default");
  expect(await read(cluster, `${base}/provider/default`)).toEqual({ ...provider, scopes_supported: ["profile"] });

  await visit(page, `/identity/clients?namespace=${namespace}&form=client`);
  await control(page, "Name").fill("grafana");
  await control(page, "Redirect URIs").fill("https://grafana.example.org/login/generic_oauth");
  await save(page, "Create", "Created the client grafana");
  await expect(dialog(page)).toContainText("Nobody can sign in until the client has an assignment");
  const client = await read(cluster, `${base}/client/grafana`);
  await click(page, "Edit");
  await submit(page, "Add employees");
  await save(page, "Save", "Saved the client grafana");
  expect(await read(cluster, `${base}/client/grafana`)).toEqual({ ...client, assignments: ["employees"] });
  expect([await copy(page, "client ID"), await copy(page, "issuer URL")]).toEqual([client.client_id, provider.issuer]);
  await expect(page.getByRole("group", { name: "Scopes" })).toContainText("profile");
  await settle(page);
  expect(secretReads).toEqual([]);

  await submit(page, "Read the secret");
  expect(await copy(page, "client secret")).toBe(client.client_secret);
  await expect(page.locator("body")).not.toContainText(client.client_secret);
  expect(secretReads).toHaveLength(1);
  await expectAccessible(page);
  await submit(page, "Replace the secret");
  await confirmDialog(page, "Replace");
  await submit(page, "Read the secret");
  expect(await copy(page, "client secret")).not.toBe(client.client_secret);
  await visit(page, "/audit");
  await expect(page.getByRole("table")).toContainText("read the secret of the OIDC client grafana");
});
