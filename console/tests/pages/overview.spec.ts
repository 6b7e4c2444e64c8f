// The start page.

import type { Page } from "@playwright/test";
import { ruleOutAll } from "../support/tasks";
import { choose, expect, expectAccessible, logIn, settle, submitLogin, test, visit } from "../support/test";

const list = (page: Page, name: string) => page.getByRole("list", { name, exact: true });
const otherCheck = (page: Page, name: string) =>
  list(page, "Other checks").getByRole("listitem").filter({ hasText: name });

test("a new cluster shows the steps to a working setup, and what an offboarded person knows", async ({
  page,
  startCluster,
}) => {
  const cluster = await startCluster({ nodes: 1 });
  await logIn(page, cluster, "root", "/");
  await expect(page).toHaveURL(/\/ui\/overview$/);
  await expect(page.getByText("0 of 5 steps are done")).toBeVisible();
  await expect(list(page, "Findings")).toContainText("no scheduled backups");
  await expect(otherCheck(page, "Exposure")).toContainText("Nobody is offboarded");
  await expectAccessible(page);

  // An auth method alone is no step: nobody can log in with these.
  for (const type of ["oidc", "approle", "userpass"]) await cluster.vault(`sys/auth/${type}`, { type });
  const write = (host: string, password: string) => cluster.put("db", JSON.stringify({ host, password }));
  await write("a", "first");
  await page.reload();
  await expect(page.getByText("1 of 5 steps are done")).toBeVisible();
  await cluster.vault("auth/approle/role/web", {});
  await cluster.vault("identity/group", { name: "payments" });

  await cluster.vault("sys/policies/acl/reader", { policy: 'path "secret/*" { capabilities = ["read"] }' });
  await cluster.vault("auth/userpass/users/leaver", { password: "demo", token_policies: "reader" });
  const { auth } = await cluster.vault("auth/userpass/login/leaver", { password: "demo" });
  await cluster.vault("secret/data/db", undefined, { token: auth.client_token });
  await cluster.vault(`identity/entity/id/${auth.entity_id}`, { disabled: true });
  await write("b", "first");
  await page.reload();
  await expect(list(page, "Setup steps").getByRole("listitem").filter({ hasText: "Done" })).toHaveText([
    /team/,
    /secret/,
    /application/,
  ]);
  await expect(list(page, "Findings").getByRole("link", { name: /^leaver/ })).toContainText("1 secret to rotate");

  await test.step("another visit runs no report", async () => {
    await page.getByRole("button", { name: "Hide" }).click();
    const routes: string[] = [];
    page.on("request", (request) => routes.push(new URL(request.url()).pathname));
    await page.reload();
    await expect(list(page, "Findings")).toContainText("1 secret to rotate");
    await settle(page);
    expect(routes.filter((route) => /\/v1\/reports\/|offboard$/.test(route))).toEqual([]);
    await expect(list(page, "Setup steps")).toHaveCount(0);
  });

  await write("b", "second");
  await page.getByRole("button", { name: "Check again" }).click();
  await expect(otherCheck(page, "Exposure")).toContainText("Unknown. The offboarding of leaver has open questions");
  await otherCheck(page, "Exposure").getByRole("link", { name: "Review" }).click();
  await expect(list(page, "Open questions")).toContainText("auth/oidc/");
  await ruleOutAll(page);
  await visit(page, "/overview");
  await expect(otherCheck(page, "Exposure")).toContainText("What offboarded people know is rotated");

  await test.step("a finished checklist opens again after a rollback", async () => {
    await write("b", "first");
    await page.evaluate(() => {
      const counts: Record<string, { checkedMs: number }> = JSON.parse(localStorage["conclave.exposure"]);
      for (const count of Object.values(counts)) count.checkedMs -= 16 * 60_000;
      localStorage["conclave.exposure"] = JSON.stringify(counts);
    });
    await page.reload();
    await expect(list(page, "Findings")).toContainText("1 secret to rotate");
  });

  await choose(page, /^Account/, "Log out");
  await expect(page.getByRole("button", { name: "Log in" })).toBeVisible();
  expect(
    await page.evaluate(() => localStorage["conclave.exposure"] ?? localStorage["conclave.ruled-out"]),
  ).toBeUndefined();

  await test.step("an auditor gets the count, but never an all-clear", async () => {
    const policy = `path "sys/conclave/audit" { capabilities = ["read"] }
      path "identity/*" { capabilities = ["read", "list"] }
      path "secret/*" { capabilities = ["read"] }`;
    await submitLogin(page, cluster, await cluster.createToken(policy));
    await expect(list(page, "Findings")).toContainText("1 secret to rotate");
    await write("b", "third");
    await page.getByRole("button", { name: "Check again" }).click();
    await expect(otherCheck(page, "Exposure")).toContainText("Unknown");
  });
});

test("a developer sees what is due among their secrets, for one audit entry", async ({ page, cluster }) => {
  for (const name of ["mine/overdue", "theirs/overdue"]) {
    await cluster.put(`overview/${name}`, "value");
    await cluster.native("store/metadata", { secret: `overview/${name}`, edit: { custom: { rotate_every: "1ms" } } });
  }
  const policy = 'path "secret/+/overview/mine/*" { capabilities = ["read", "list"] }';
  const { token, accessor } = await cluster.createToken(policy);
  await logIn(page, cluster, { token }, "/");
  await expect(list(page, "Findings")).toContainText("1 secret is overdue for rotation");
  await expect(list(page, "Recently changed secrets").getByRole("link")).toHaveText([/overview\/mine\/overdue/]);
  await expect(list(page, "Paths in your policies")).toHaveText("overview/mine/");
  await expect(page.getByText("Unknown with your permissions: exposure, approvals")).toBeVisible();
  await expectAccessible(page);
  const entries = await cluster.audit({ identity: accessor });
  expect(entries.map(({ action }) => action).filter((action) => action !== "grant")).toEqual(["list"]);
  for (const name of ["mine", "theirs"]) await cluster.native("store/delete", { secret: `overview/${name}/overdue` });
});

test("a value that an offboarded person only wrote may be in use until it is rotated", async ({ page, cluster }) => {
  await cluster.vault("sys/policies/acl/writer", { policy: 'path "secret/*" { capabilities = ["create"] }' });
  await cluster.vault("auth/userpass/users/writer", { password: "demo", token_policies: "writer" });
  const { auth } = await cluster.vault("auth/userpass/login/writer", { password: "demo" });
  await cluster.vault("secret/data/overview/written", { data: { a: "b" } }, { token: auth.client_token });
  const entity = `identity/entity/id/${auth.entity_id}`;
  await cluster.vault(entity, { disabled: true });
  await logIn(page, cluster, "root", "/");
  const finding = list(page, "Findings").getByRole("link", { name: /^writer/ });
  await expect(finding).toContainText("1 secret to rotate");
  await cluster.vault("secret/data/overview/written", { data: { a: "rotated" } });
  await page.getByRole("button", { name: "Check again" }).click();
  await settle(page);
  await expect(finding).toHaveCount(0);
  await cluster.vault(entity, undefined, { method: "DELETE" });
  await cluster.vault("auth/userpass/users/writer", undefined, { method: "DELETE" });
  await cluster.native("store/delete", { secret: "overview/written" });
});

test("what could not be checked is unknown, not clear", async ({ page, cluster }) => {
  await page.route(/\/conclave\/v1\/overview$/, (route) => route.abort());
  await page.goto(`${cluster.url}/ui/`);
  await submitLogin(page, cluster, "grace");
  for (const name of ["Rotation", "Expiry", "Exposure"]) await expect(otherCheck(page, name)).toContainText("Unknown");
  await page.unroute(/\/conclave\/v1\/overview$/);
  await visit(page, "/secrets");
  await visit(page, "/overview");
  await expect(list(page, "Findings")).toContainText("expires within seven days");
});

test("an overdue secret is no cluster problem, except for an operator who may not see it", async ({
  page,
  cluster,
}) => {
  const alert = list(page, "Findings").getByText("Secrets that are overdue for rotation");
  const operator = await cluster.createToken('path "sys/conclave/operate" { capabilities = ["update"] }');
  await logIn(page, cluster, operator, "/");
  await expect(alert).toBeVisible();
  await choose(page, /^Account/, "Log out");
  await submitLogin(page, cluster, "ada");
  await expect(page.getByRole("heading", { name: /overdue for rotation/ })).toBeVisible();
  await settle(page);
  await expect(alert).toHaveCount(0);
});
