// A user and a client of a cluster's OIDC provider, and the application to which the browser returns.

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Page } from "@playwright/test";
import type { Cluster, Json } from "./cluster";
import { chooseMethod } from "./test";

/** Sets up the default provider with the scope `email`, and the users ada and bob. Only ada may use the client `wiki`. */
export async function setUpProvider(cluster: Cluster, redirectUri: string, namespace = "") {
  const vault = (path: string, body?: object) => cluster.vault(namespace + path, body);
  await vault("sys/auth/userpass", { type: "userpass" });
  for (const user of ["ada", "bob"]) await vault(`auth/userpass/users/${user}`, { password: "demo" });
  const entityId: string = (await vault("auth/userpass/login/ada", { password: "demo" })).auth.entity_id;
  await vault(`identity/entity/id/${entityId}`, { metadata: { email: "ada@example.org" } });
  await vault("identity/oidc/scope/email", { template: '{"email": {{identity.entity.metadata.email}}}' });
  await vault("identity/oidc/provider/default", { issuer: cluster.url, scopes_supported: ["email"] });
  await vault("identity/oidc/assignment/staff", { entity_ids: [entityId] });
  await vault("identity/oidc/client/wiki", { redirect_uris: [redirectUri], assignments: ["staff"] });
  const { client_id, client_secret }: Json = (await vault("identity/oidc/client/wiki")).data;
  const discovery: Json = await vault("identity/oidc/provider/default/.well-known/openid-configuration");
  return { client_id, client_secret, entityId, discovery };
}

/** Serves an empty page at every path, and records the requests for `/callback`. */
export async function startApplication() {
  const callbacks: { referer: string | undefined }[] = [];
  const server = createServer(({ url, headers }, response) => {
    if (url?.startsWith("/callback")) callbacks.push({ referer: headers.referer });
    response.writeHead(200, { "content-type": "text/html" }).end("<!doctype html><title>Wiki</title><h1>Wiki</h1>");
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  // Another site than the cluster's, as in production.
  return { origin: `http://localhost:${(server.address() as AddressInfo).port}`, callbacks };
}

export async function submitPassword(page: Page, user: string): Promise<void> {
  await chooseMethod(page, "Password");
  await page.getByLabel("Username").fill(user);
  await page.getByRole("textbox", { name: "Password" }).fill("demo");
  await page.getByRole("button", { name: "Log in" }).click();
}
