// oauth2-proxy, unmodified, as a client of the OIDC provider. `make clients` runs it, through tests/logins/provider.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { setUpProvider, submitPassword } from "./support/application";
import { expect, test } from "./support/test";

const PROXY = process.env.CONCLAVE_OAUTH2_PROXY ?? "";

test.skip(!PROXY, "CONCLAVE_OAUTH2_PROXY is not set");

async function freePort(): Promise<number> {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

test("oauth2-proxy signs a user in until they are disabled", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 3 });
  const address = `127.0.0.1:${await freePort()}`;
  const [origin, callback] = [`http://${address}`, `http://${address}/oauth2/callback`];
  const { client_id, client_secret, discovery, entityId } = await setUpProvider(cluster, callback);
  const options = {
    "http-address": address,
    provider: "oidc",
    "oidc-issuer-url": discovery.issuer,
    "provider-ca-file": cluster.info.ca,
    "client-id": client_id,
    "client-secret": client_secret,
    "redirect-url": callback,
    scope: "openid email",
    "code-challenge-method": "S256",
    "insecure-oidc-skip-nonce": false,
    "email-domain": "example.org",
    upstream: "static://200",
    "skip-provider-button": true,
    "cookie-secure": false,
    "cookie-secret": crypto.randomUUID().slice(0, 32),
  };
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  const proxy = spawn(PROXY, flags, { stdio: ["ignore", "ignore", "inherit"] });
  try {
    await expect(async () => expect((await fetch(`${origin}/ping`)).status).toBe(200)).toPass();
    await page.goto(`${origin}/reports`);
    await submitPassword(page, "ada");
    await expect(page.getByText("Authenticated")).toBeVisible();
    await expect(page).toHaveURL(`${origin}/reports`);
    const user = await (await page.request.get(`${origin}/oauth2/userinfo`)).json();
    expect(user).toMatchObject({ user: entityId, email: "ada@example.org" });

    // The second sign-in needs no login, and is served by another node with a rotated key.
    await cluster.vault("identity/oidc/key/default/rotate", {});
    cluster.routeTo(2);
    await page.goto(`${origin}/oauth2/sign_out?rd=/reports`);
    await expect(page.getByText("Authenticated")).toBeVisible();
    const signIns = (await cluster.audit({})).filter(({ detail }) => detail === "ada signed in to oidc client wiki");
    expect(new Set(signIns.map(({ node }) => node)).size).toBe(2);

    await cluster.vault(`identity/entity/id/${entityId}`, { disabled: true });
    await page.goto(`${origin}/oauth2/sign_out?rd=/reports`);
    await submitPassword(page, "ada");
    await expect(page.getByRole("alert")).toBeVisible();
    expect((await page.request.get(`${origin}/oauth2/userinfo`)).status()).toBe(401);
  } finally {
    proxy.kill();
  }
});
