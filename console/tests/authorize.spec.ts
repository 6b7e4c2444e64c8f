// The OIDC provider's authorization page.

import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { setUpProvider, startApplication, submitPassword } from "./support/application";
import { type Cluster, firstLine, REPOSITORY } from "./support/cluster";
import { expect, expectAccessible, test } from "./support/test";

const STATE = "a b&c=/é";

async function setUp(cluster: Cluster, namespace = "") {
  const application = await startApplication();
  const redirect_uri = `${application.origin}/callback?tenant=a`;
  const { client_id, client_secret, discovery } = await setUpProvider(cluster, redirect_uri, namespace);
  const parameters = { client_id, redirect_uri, response_type: "code", scope: "openid email", state: STATE };
  const url = (changes = {}) =>
    `${discovery.authorization_endpoint}?${new URLSearchParams({ ...parameters, ...changes })}`;

  /** Waits until the browser has returned to the application, and returns the response. */
  async function response(page: Page): Promise<Record<string, string>> {
    await expect(page.getByRole("heading", { name: "Wiki", exact: true })).toBeVisible();
    const query = Object.fromEntries(new URL(page.url()).searchParams);
    expect(query).toMatchObject({ tenant: "a", state: STATE });
    return query;
  }

  /** Exchanges the code with which the browser has returned, and returns the ID token's claims. */
  async function claims(page: Page) {
    const { code } = await response(page);
    const request = { grant_type: "authorization_code", code, redirect_uri, client_id, client_secret };
    const { id_token } = await cluster.vault(`${namespace}identity/oidc/provider/default/token`, request);
    return JSON.parse(Buffer.from(id_token.split(".")[1], "base64url").toString());
  }
  return { ...application, parameters, endpoint: discovery.authorization_endpoint as string, url, response, claims };
}

test("a user logs in once, and again only if the application asks", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  const { url, response, claims, callbacks } = await setUp(cluster);
  await page.goto(url({ prompt: "none" }));
  expect(await response(page)).toMatchObject({ error: "login_required" });

  await page.goto(url({ nonce: "n-1" }));
  await expect(page.getByText("Log in to continue to wiki.")).toBeVisible();
  await expectAccessible(page);
  await submitPassword(page, "ada");
  const first = await claims(page);
  expect(first).toMatchObject({ email: "ada@example.org", nonce: "n-1" });
  await page.goto(url({ prompt: "none" }));
  expect(await claims(page)).toMatchObject({ sub: first.sub, auth_time: first.auth_time });

  await expect(async () => {
    await page.goto(url({ prompt: "none", max_age: "1" }));
    expect(await response(page)).toMatchObject({ error: "login_required" });
  }).toPass();
  for (const changes of [{ max_age: "1" }, { prompt: "login" }]) {
    await page.goto(url(changes));
    await expect(page.getByText("Log in again to continue to wiki.")).toBeVisible();
  }
  await page.reload();
  await submitPassword(page, "ada");
  expect((await claims(page)).auth_time).toBeGreaterThan(first.auth_time);

  await page.goto(url({ prompt: "consent" }));
  await expect(page.getByText("Continue to wiki?")).toBeVisible();
  await expectAccessible(page);
  await page.getByRole("button", { name: "Cancel" }).click();
  expect(await response(page)).toMatchObject({ error: "access_denied" });
  await page.goto(url({ prompt: "select_account" }));
  await page.getByRole("button", { name: "Continue" }).click();
  expect(await claims(page)).toMatchObject({ sub: first.sub });
  expect(callbacks.filter(({ referer }) => referer)).toEqual([]);
});

test("errors return only to a registered address", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  const { url, response, claims, callbacks, origin } = await setUp(cluster);
  for (const changes of [
    { redirect_uri: `${origin}/callback?tenant=b` },
    { redirect_uri: `${origin}/callback?tenant=b`, prompt: "none" },
    { client_id: "unknown", response_type: "token" },
  ]) {
    const headers = (await page.goto(url(changes)))?.headers();
    expect(headers).toMatchObject({ "x-frame-options": "DENY", "referrer-policy": "no-referrer" });
    await expect(page.getByRole("alert")).toContainText("The application sent an invalid request");
  }
  await expectAccessible(page);
  expect(callbacks).toEqual([]);
  await page.goto(url({ response_type: "token" }));
  expect(await response(page)).toMatchObject({ error: "unsupported_response_type" });

  await page.goto(url());
  await submitPassword(page, "bob");
  await expect(page.getByText("You do not have access to wiki")).toBeVisible();
  await expectAccessible(page);
  await page.getByRole("button", { name: "Return to the application" }).click();
  expect(await response(page)).toMatchObject({ error: "access_denied" });
  await page.goto(url());
  await page.getByRole("button", { name: "Use another account" }).click();
  await submitPassword(page, "ada");
  expect(await claims(page)).toMatchObject({ email: "ada@example.org" });
});

test("a namespace's provider serves Vault's addresses, posted forms and pop-ups", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.vault("sys/namespaces/team", {});
  const { url, claims, origin, endpoint, parameters } = await setUp(cluster, "team/");
  await page.goto(url());
  await submitPassword(page, "ada");
  expect((await claims(page)).iss).toBe(`${cluster.url}/v1/team/identity/oidc/provider/default`);
  await page.goto(url({ namespace: "team" }).replace("/vault/team/", "/vault/"));
  await claims(page);

  await page.goto(`${origin}/`);
  const [popup] = await Promise.all([page.waitForEvent("popup"), page.evaluate((url) => void open(url), url())]);
  await claims(popup);
  expect(await popup.evaluate(() => opener !== null)).toBe(true);

  const inputs = Object.entries(parameters).map(([name, value]) => `<input name="${name}" value="${value}">`);
  await page.setContent(
    `<form method="post" action="${endpoint}" accept-charset="utf-8">${inputs.join("")}<button>Go</button></form>`,
  );
  await page.getByRole("button", { name: "Go" }).click();
  await claims(page);
});

test("another cluster's SSO signs in a user whose own login redirects", async ({ page, startCluster }) => {
  const [cluster, relyingParty] = await Promise.all([startCluster({ nodes: 1 }), startCluster({ nodes: 1 })]);
  const callbackOf = ({ url }: Cluster) => `${url}/ui/vault/auth/oidc/oidc/callback`;
  async function enableSso(target: Cluster, config: object, description: string) {
    await target.vault("sys/auth/oidc", { type: "oidc", description, config: { listing_visibility: "unauth" } });
    await target.vault("auth/oidc/config", { ...config, default_role: "people" });
    await target.vault("auth/oidc/role/people", { user_claim: "sub", allowed_redirect_uris: callbackOf(target) });
  }
  const upstream = spawn("node", [join(REPOSITORY, "tests/interop/oidc-provider/provider.mjs"), callbackOf(cluster)]);
  try {
    const upstreamClient = { oidc_client_id: "conclave", oidc_client_secret: "client-secret" };
    await enableSso(cluster, { ...upstreamClient, oidc_discovery_url: await firstLine(upstream) }, "Upstream");
    const { client_id, client_secret, discovery } = await setUpProvider(cluster, callbackOf(relyingParty));
    await cluster.vault("identity/oidc/client/wiki", { assignments: ["allow_all"] });
    const provider = {
      oidc_discovery_url: discovery.issuer,
      oidc_discovery_ca_pem: readFileSync(cluster.info.ca, "utf8"),
    };
    await enableSso(
      relyingParty,
      { ...provider, oidc_client_id: client_id, oidc_client_secret: client_secret },
      "Conclave",
    );

    await page.goto(`${relyingParty.url}/ui/`);
    await page.getByRole("button", { name: "Continue with Conclave" }).click();
    await page.getByRole("button", { name: "Continue with Upstream" }).click();
    await page.locator("[name=login]").fill("margaret");
    await page.locator("[name=password]").fill("any");
    await page.getByRole("button", { name: "Sign-in" }).click();
    await page.getByRole("button", { name: "Continue" }).click();
    await expect(page.getByRole("navigation", { name: "Main" })).toBeVisible();
    expect(new URL(page.url()).origin).toBe(relyingParty.url);
    const details = (await cluster.audit({})).map(({ detail }) => detail);
    expect(details).toContain("margaret signed in to oidc client wiki");
  } finally {
    upstream.kill();
  }
});
