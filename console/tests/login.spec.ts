// Logging in, staying logged in, and the ways in which a session ends.

import { spawn } from "node:child_process";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { firstLine, REPOSITORY } from "./support/cluster";
import { startRewritingProxy } from "./support/proxy";
import { choose, chooseMethod, expect, expectAccessible, logIn, settle, test } from "./support/test";

/** For a session or token that a test lets expire. It must outlast a page load, which takes seconds on a busy machine. */
const SHORT_TTL_MS = 15_000;

const account = (page: Page, name: string) => page.getByRole("button", { name: `Account: ${name}` });
const loginHeading = (page: Page) => page.getByRole("heading", { name: "Log in to Conclave" });

test("single sign-on returns to the page that was asked for", async ({ page, cluster }) => {
  const callback = `${cluster.url}/ui/vault/auth/oidc/oidc/callback`;
  const provider = spawn("node", [join(REPOSITORY, "tests/interop/oidc-provider/provider.mjs"), callback]);
  try {
    const client = { oidc_client_id: "conclave", oidc_client_secret: "client-secret", default_role: "people" };
    await cluster.vault("sys/auth/oidc", { type: "oidc" });
    await cluster.vault("auth/oidc/config", { ...client, oidc_discovery_url: await firstLine(provider) });
    const role = { user_claim: "sub", allowed_redirect_uris: callback, token_policies: "developer" };
    await cluster.vault("auth/oidc/role/people", role);

    const wanted = `${cluster.url}/ui/secrets/secret/dev/mail/smtp`;
    await page.goto(wanted);
    await page.getByRole("button", { name: "Other methods" }).click();
    await page.getByRole("radio", { name: "SSO" }).check();
    await page.getByRole("button", { name: "Continue with SSO" }).click();
    await page.getByRole("link", { name: "Cancel" }).click();
    await expect(page.getByRole("alert")).toContainText("The identity provider refused the login");

    await page.getByRole("button", { name: "Continue with SSO" }).click();
    await page.locator("[name=login]").fill("margaret");
    await page.locator("[name=password]").fill("any");
    await page.getByRole("button", { name: "Sign-in" }).click();
    await page.getByRole("button", { name: "Continue" }).click();
    await expect(account(page, "margaret")).toBeVisible();
    await expect(page).toHaveURL(wanted);
    expect(await page.evaluate(() => sessionStorage.length)).toBe(0);

    const { data } = await cluster.vault("identity/lookup/entity", {
      alias_name: "margaret",
      alias_mount_accessor: (await cluster.vault("sys/auth/oidc")).data.accessor,
    });
    await cluster.vault(`identity/entity/id/${data.id}`, { disabled: true });
    await page.evaluate(() => localStorage.clear());
    await page.reload();
    await page.getByRole("button", { name: "Other methods" }).click();
    await page.getByRole("radio", { name: "SSO" }).check();
    await page.getByRole("button", { name: "Continue with SSO" }).click();
    await expect(page.getByRole("alert")).toContainText("Your account may be disabled");
  } finally {
    provider.kill();
  }
});

test("a callback that this tab did not start logs nobody in", async ({ page, cluster }) => {
  await page.goto(`${cluster.url}/ui/vault/auth/oidc/oidc/callback?state=a&code=b`);
  await expect(page.getByRole("alert")).toContainText("not started in this tab");
  expect(page.url()).not.toContain("code");
});

test("each listed provider has a named button, also in the namespace that a link names", async ({ page, cluster }) => {
  await cluster.vault("sys/namespaces/branch", {});
  const config = { listing_visibility: "unauth" };
  await cluster.vault("branch/sys/auth/staff", { type: "oidc", description: "Okta", config });
  await cluster.vault("branch/sys/auth/partners", { type: "oidc", config });
  const description = "Single sign-on (conclave sso)";
  await cluster.vault("branch/sys/auth/oidc", { type: "oidc", description, config });
  await page.goto(`${cluster.url}/ui/?namespace=branch`);
  const buttons = page.getByRole("button", { name: /^Continue with/ });
  await expect(buttons).toHaveText(["Continue with SSO", "Continue with partners", "Continue with Okta"]);
  await expect(page.getByLabel("Namespace")).toHaveValue("branch");
  await expectAccessible(page);
  const [request] = await Promise.all([page.waitForRequest(/auth_url$/), buttons.last().click()]);
  expect([request.url(), request.headers()["x-vault-namespace"]]).toEqual([
    `${cluster.url}/v1/auth/staff/oidc/auth_url`,
    "branch",
  ]);

  await page.goto(`${cluster.url}/ui/vault/auth?namespace=branch&with=staff%2F`);
  await expect(buttons).toHaveText(["Continue with Okta"]);
  await cluster.vault("sys/namespaces/branch", undefined, { method: "DELETE" });
});

test("a link to a secret in Vault's UI leads to it after the login", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada", "/vault/secrets/secret/kv/prod%2Fcheckout%2Fdatabase/details");
  await expect(page).toHaveURL(`${cluster.url}/ui/secrets/secret/prod/checkout/database`);
  await expect(page.getByRole("heading", { level: 1 })).toContainText("database");
});

test("a wrong password is reported", async ({ page, cluster }) => {
  await page.goto(`${cluster.url}/ui/`);
  await page.getByLabel("Username").fill("nobody");
  await page.getByRole("textbox", { name: "Password" }).fill("wrong");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("Invalid username or password");
  await expectAccessible(page);
});

test("a login holds across reloads, tabs and nodes, and so does a logout", async ({ page, context, cluster }) => {
  await logIn(page, cluster, "ada");
  cluster.routeTo(1);
  await page.reload();
  await expect(account(page, "ada")).toBeVisible();

  // A link on another site arrives without the cookie, which is `SameSite=Strict`.
  const other = await context.newPage();
  await context.route("http://localhost/wiki", (route) =>
    route.fulfill({ contentType: "text/html", body: `<a href="${cluster.url}/ui/secrets/payments/">link</a>` }),
  );
  await other.goto("http://localhost/wiki");
  await other.getByRole("link").click();
  await expect(account(other, "ada")).toBeVisible();

  const secret = await page.evaluate(() => JSON.parse(localStorage["conclave.session"]).secret);
  const cookie = (await context.cookies(cluster.url)).map(({ name, value }) => `${name}=${value}`).join("; ");
  const headers = { Host: new URL(cluster.url).host, Cookie: cookie, "X-Conclave-Session": secret };
  const whoami = (node: number) => cluster.send("/conclave/v1/whoami", undefined, { headers, node });
  const { accessor } = (await whoami(2)).body.token;

  await choose(page, /^Account/, "Log out");
  await expect(loginHeading(page)).toBeVisible();
  await expect(loginHeading(other)).toBeVisible();
  for (const node of [0, 1, 2]) expect((await whoami(node)).status).toBe(401);
  expect((await cluster.send("/v1/auth/token/lookup-accessor", { accessor })).status).toBeGreaterThanOrEqual(400);
});

test("a logout leaves a pasted token valid", async ({ page, cluster }) => {
  const { token } = await cluster.createToken();
  await logIn(page, cluster, { token });
  await choose(page, /^Account/, "Log out");
  await expect(loginHeading(page)).toBeVisible();
  await cluster.native("whoami", undefined, { token });
});

test("revoking the token ends the session, and removes a revealed value", async ({ page, cluster }) => {
  await cluster.put("login/revoked", "plain to see");
  const { token, accessor } = await cluster.createToken();
  await page.clock.install();
  await logIn(page, cluster, { token }, "/secrets/secret/login/revoked");
  await page.getByRole("button", { name: "Reveal" }).click();
  await expect(page.getByText("plain to see")).toBeVisible();

  await cluster.vault("auth/token/revoke-accessor", { accessor }, { node: 2 });
  await page.clock.fastForward("00:31");
  await expect(page.getByText("Your session has ended")).toBeVisible();
  await expect(page.getByText("plain to see")).toHaveCount(0);
  expect(await page.evaluate(() => localStorage["conclave.session"])).toBeUndefined();
});

test("disabling the entity ends the login", async ({ page, cluster }) => {
  await cluster.vault("auth/userpass/users/disabled", { password: "demo" });
  const { auth } = await cluster.vault("auth/userpass/login/disabled", { password: "demo" });
  await logIn(page, cluster, { token: auth.client_token });
  const entity = `identity/entity/id/${auth.entity_id}`;
  await cluster.vault(entity, { disabled: true });
  await page.goto(`${cluster.url}/ui/secrets/secret/login/disabled`);
  await expect(page.getByText("Your session has ended")).toBeVisible();
  await cluster.vault(entity, undefined, { method: "DELETE" });
  await cluster.vault("auth/userpass/users/disabled", undefined, { method: "DELETE" });
});

test("input keeps a session alive, and without it the session ends", async ({ page, startCluster }) => {
  test.slow();
  const cluster = await startCluster({ nodes: 1, settings: { "console.idle_timeout_ms": SHORT_TTL_MS } });
  await logIn(page, cluster, "root");
  const startMs = Date.now();
  await expect(async () => {
    await page.keyboard.press("Shift");
    expect(Date.now() - startMs).toBeGreaterThan(SHORT_TTL_MS + 1000);
  }).toPass({ intervals: [200] });
  await page.reload();
  await expect(page.getByText("No secrets here")).toBeVisible();

  await expect(async () => {
    await page.evaluate(() => dispatchEvent(new Event("focus")));
    await expect(page.getByText("Your session has ended")).toBeVisible({ timeout: 500 });
  }).toPass();
});

test("the development link works once", async ({ page, cluster }) => {
  await page.goto(cluster.info.console_link);
  await expect(page.getByRole("heading", { name: "Overview" })).toBeVisible();
  expect(page.url()).not.toContain("#");
  await settle(page);
  await choose(page, /^Account/, "Log out");
  await expect(loginHeading(page)).toBeVisible();
  await page.goto(cluster.info.console_link);
  await expect(page.getByRole("alert")).toContainText("This link has been used");
});

test("a new cluster starts with the token method, and names a method that is not enabled", async ({
  page,
  startCluster,
}) => {
  const cluster = await startCluster({ nodes: 1 });
  await page.goto(`${cluster.url}/ui/`);
  await expect(page.getByRole("radio", { name: "Token" })).toBeChecked();
  await expect(page.getByRole("radio")).toHaveCount(1);
  await chooseMethod(page, "SSO");
  await page.getByRole("button", { name: "Continue with SSO" }).click();
  await expect(page.getByRole("alert")).toContainText("No SSO login is enabled at auth/oidc/");

  const command = page.getByText("conclave token create --policy root --ttl 1h");
  await expect(command).toHaveCount(0);
  await page.route("**/conclave/v1/node", async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...(await response.json()), dev: false } });
  });
  await page.reload();
  await expect(command, "outside a development cluster").toBeVisible();
  await expect(page.getByRole("radio", { name: "Token" })).toBeChecked();
  await cluster.vault("sys/auth/userpass", { type: "userpass" });
  await chooseMethod(page, "Password");
  await page.getByLabel("Username").fill("ada");
  await page.getByRole("textbox", { name: "Password" }).fill("demo");
  await page.getByText("More options").click();
  await page.getByLabel("Mount path").fill("userpas");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("No password login is enabled at auth/userpas/");
  await page.getByLabel("Mount path").clear();
  await page.getByLabel("Namespace").fill("nowhere");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("at auth/userpass/ in the namespace nowhere");
});

test("behind a proxy that rewrites Host, the login page names the setting", async ({ page, cluster }) => {
  const proxy = await startRewritingProxy(cluster);
  try {
    const advice = `Add "${proxy.url}" to api.allowed_origins`;
    await page.goto(`${proxy.url}/ui/`);
    await expect(page.getByRole("alert")).toContainText(advice);
    await page.getByLabel("Username").fill("ada");
    await page.getByRole("textbox", { name: "Password" }).fill("demo");
    await Promise.all([page.waitForResponse(/userpass\/login/), page.keyboard.press("Enter")]);
    await settle(page);
    await expect(page.getByRole("alert")).toContainText(advice);
  } finally {
    proxy.stop();
  }
});

test("input keeps a short token alive, and without it the token expires", async ({ page, startCluster }) => {
  test.slow();
  const cluster = await startCluster({ nodes: 1 });
  await cluster.vault("sys/auth/userpass", { type: "userpass" });
  await cluster.vault("auth/userpass/users/ada", {
    password: "demo",
    token_ttl: SHORT_TTL_MS / 1000,
    token_max_ttl: "8h",
  });
  let renewals = 0;
  page.on("response", (response) => {
    if (response.url().endsWith("/renew-self") && response.ok()) renewals++;
  });
  await logIn(page, cluster, "ada");
  // Five renewals are four thirds of the TTL apart.
  await expect(async () => {
    await page.keyboard.press("Shift");
    expect(renewals).toBeGreaterThanOrEqual(5);
  }).toPass({ intervals: [200], timeout: 3 * SHORT_TTL_MS });
  await expect(account(page, "ada")).toBeVisible();
  await expect(page.getByText("Your session has ended")).toBeVisible({ timeout: 3 * SHORT_TTL_MS });
  expect(renewals).toBeLessThanOrEqual(6);
});

test("the form offers the listed methods, and a login needs no public address", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.vault("sys/auth/userpass", { type: "userpass", config: { listing_visibility: "unauth" } });
  await page.route("**/cluster/settings", (route) => route.fulfill({ status: 503 }));
  await page.goto(`${cluster.url}/ui/`);
  await expect(page.getByRole("radiogroup")).toHaveText("PasswordToken");
  await page.getByRole("button", { name: "Other methods" }).click();
  await expect(page.getByRole("radio")).toHaveCount(5);
  await logIn(page, cluster, "root");
});
