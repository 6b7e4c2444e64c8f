// The forms of the Access page. The tests work in a namespace of their own, so that they leave nothing behind.

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import type { Page } from "@playwright/test";
import { click, control, dialog, read, submit, test, toast } from "../support/forms";
import { choose, confirmDialog, expect, expectAccessible, logIn, visit } from "../support/test";

async function takeCredential(page: Page, noun: string): Promise<string> {
  await page.getByRole("button", { name: `Copy the ${noun}`, exact: true }).click();
  const secret = await page.evaluate(() => navigator.clipboard.readText());
  await expect(page.locator("body")).not.toContainText(secret);
  await confirmDialog(page, "Done");
  return secret;
}

async function removeByName(page: Page, name: string, confirmation = name): Promise<void> {
  await choose(page, `Actions for ${name}`, "Remove");
  await dialog(page).getByRole("textbox").fill(confirmation);
  await confirmDialog(page, "Remove");
}

test("an auth method is enabled, gets a user who can log in, and is tuned and removed", async ({
  page,
  cluster,
  namespace,
}) => {
  await cluster.vault(`${namespace}/sys/policies/acl/web`, { policy: "# nothing" });
  await logIn(page, cluster, "root", `/access/auth?namespace=${namespace}`);
  await click(page, "Enable a method");
  await control(page, "Path").fill("staff");
  await confirmDialog(page, "Enable");
  await click(page, "New user");
  await control(page, "Name").fill("joan");
  await control(page, "Password").fill(" correct horse ");
  await submit(page, "Add web");
  await control(page, "Policies").fill("typed");
  await control(page, "Token TTL").fill("soon");
  await submit(page, "Create");
  await expect(dialog(page)).toContainText("Enter a duration");
  await expect(dialog(page)).not.toContainText("correct horse");
  await expectAccessible(page);
  await control(page, "Token TTL").fill("1d 2h");
  await submit(page, "Create");
  await toast(page, "Created the user joan");
  const logInAsJoan = () => cluster.vault(`${namespace}/auth/staff/login/joan`, { password: " correct horse " });
  expect((await logInAsJoan()).auth).toMatchObject({ policies: ["default", "typed", "web"], lease_duration: 93_600 });

  await test.step("an edit keeps the password, and another user's change", async () => {
    await click(page, "Edit");
    await submit(page, "Remove typed");
    await cluster.vault(`${namespace}/auth/staff/users/joan`, { token_ttl: 60 });
    await submit(page, "Save");
    await toast(page, "Saved the user joan");
    expect((await logInAsJoan()).auth).toMatchObject({ policies: ["default", "web"], lease_duration: 60 });
    await click(page, "Edit");
    await control(page, "Token TTL").fill("2m");
    await cluster.vault(`${namespace}/auth/staff/users/joan`, { token_ttl: 90 });
    await submit(page, "Save");
    await expect(dialog(page).getByRole("alert")).toContainText("another user changed Token TTL");
    await submit(page, "Cancel");
    await submit(page, "Discard");
    await submit(page, "Close");
  });

  await click(page, "New user");
  await control(page, "Name").fill("Joan");
  await control(page, "Password").fill("replaced");
  await submit(page, "Create");
  await expect(dialog(page).getByRole("alert")).toContainText("already exists");
  await submit(page, "Cancel");
  await confirmDialog(page, "Discard");

  await choose(page, "Actions for staff", "Tune");
  await control(page, "Maximum token TTL").fill("40d");
  await confirmDialog(page, "Save");
  const tuned = { max_lease_ttl: 3_456_000, listing_visibility: "unauth" };
  expect(await read(cluster, `${namespace}/sys/auth/staff/tune`)).toMatchObject(tuned);
  await removeByName(page, "staff");
  expect(Object.keys(await read(cluster, `${namespace}/sys/auth`))).toEqual(["token/"]);
});

test("a role or configuration keeps all that the form did not change", async ({ page, cluster, namespace }) => {
  for (const type of ["approle", "cert", "jwt", "kubernetes"]) {
    await cluster.vault(`${namespace}/sys/auth/${type}`, { type });
  }
  const certificate = readFileSync(cluster.info.ca, "utf8");
  const roles = {
    "approle/role": { bind_secret_id: false, secret_id_bound_cidrs: "10.0.0.0/8", policies: "a" },
    "cert/certs": { certificate, allowed_names: "a", display_name: "b" },
    "jwt/role": { role_type: "jwt", user_claim: "sub", bound_claims_type: "glob", bound_claims: { a: "b*" } },
    "kubernetes/role": {
      bound_service_account_names: "a",
      bound_service_account_namespace_selector: '{"matchLabels": {"a": "b"}}',
      alias_name_source: "serviceaccount_name",
    },
    "token/roles": { renewable: false, orphan: true, token_type: "service", allowed_policies: "a" },
  };
  await logIn(page, cluster, "root");
  for (const [route, fields] of Object.entries(roles)) {
    const path = `${namespace}/auth/${route}/kept`;
    await cluster.vault(path, fields);
    const before = await read(cluster, path);
    await visit(page, `/access/auth?namespace=${namespace}&mount=auth/${route.split("/")[0]}/&role=kept&form=role`);
    await dialog(page).getByText("More settings").click();
    await control(page, "Token use limit").fill("7");
    await submit(page, "Save");
    await expect(page).not.toHaveURL(/form=/);
    expect(await read(cluster, path), route).toEqual({ ...before, token_num_uses: 7 });
  }

  const path = `${namespace}/auth/kubernetes/config`;
  const key = generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ type: "spki", format: "pem" });
  // A write only stores the address. No login follows, so nothing connects to it.
  const config = { kubernetes_host: cluster.url, kubernetes_ca_cert: certificate, pem_keys: [key] };
  await cluster.vault(path, { ...config, disable_iss_validation: false, token_reviewer_jwt: "a.b.c" });
  const before = await read(cluster, path);
  await visit(page, `/access/auth?namespace=${namespace}&mount=auth/kubernetes/&form=config`);
  await dialog(page).getByText("More settings").click();
  await control(page, "Issuer").fill("changed");
  await submit(page, "Save");
  await expect(dialog(page)).toContainText("Enter it again, or choose to remove it");
  expect(await read(cluster, path)).toEqual(before);
  await control(page, "Token reviewer JWT").fill("a.b.c");
  await confirmDialog(page, "Save");
  expect(await read(cluster, path)).toEqual({ ...before, issuer: "changed" });
});

test("a secret ID and a token are created, shown once, and work", async ({ page, cluster, namespace }) => {
  await cluster.vault(`${namespace}/sys/auth/approle`, { type: "approle" });
  await logIn(page, cluster, "root", `/access/auth?namespace=${namespace}`);
  await click(page, "New role");
  await control(page, "Name").fill("batch");
  await control(page, "Policies").fill("jobs");
  await expect(dialog(page).locator(".cli")).toContainText("conclave api write");
  await submit(page, "Create");
  await click(page, "New secret ID");
  await control(page, "Valid for").fill("1h");
  await submit(page, "Create");
  const secret_id = await takeCredential(page, "secret ID");
  await submit(page, "Show the role ID");
  await submit(page, "Copy the role ID");
  const role_id = await page.evaluate(() => navigator.clipboard.readText());
  const logInAsBatch = () => cluster.send(`/v1/${namespace}/auth/approle/login`, { role_id, secret_id });
  expect((await logInAsBatch()).body.auth.policies).toContain("jobs");
  await expect(page.getByRole("list", { name: "Secret IDs" })).toContainText("expires in 1h");
  await submit(page, "Destroy");
  await confirmDialog(page, "Destroy");
  expect((await logInAsBatch()).status).toBe(400);
  await submit(page, "Delete");
  await confirmDialog(page, "Delete");
  await expect(page.getByText("No roles yet")).toBeVisible();

  await visit(page, `/access/tokens?namespace=${namespace}&form=token`);
  await control(page, "Name").fill("script");
  await submit(page, "Create");
  await expect(dialog(page).getByRole("alert")).toContainText("Choose at least one policy");
  await control(page, "Policies").fill("jobs");
  await submit(page, "Create");
  const token = await takeCredential(page, "token");
  const { data } = await cluster.vault(`${namespace}/auth/token/lookup-self`, undefined, { token });
  expect(data).toMatchObject({ policies: ["default", "jobs"], creation_ttl: 86_400 });
});

test("a group gives a policy, whose editor warns about KV v2 and names its holders", async ({
  page,
  cluster,
  namespace,
}) => {
  await cluster.vault(`${namespace}/sys/mounts/kv`, { type: "kv-v2" });
  const { id } = (await cluster.vault(`${namespace}/identity/entity`, { name: "joan" })).data;
  await logIn(page, cluster, "root", `/access/groups?namespace=${namespace}`);
  await click(page, "New group");
  await control(page, "Name").fill("finance");
  await control(page, "Policies").fill("billing");
  await submit(page, "Add joan");
  await submit(page, "Create");
  await toast(page, "Created the group finance");
  const group = { policies: ["billing"], member_entity_ids: [id] };
  expect(await read(cluster, `${namespace}/identity/group/name/finance`)).toMatchObject(group);
  await expectAccessible(page);

  await visit(page, `/access/policies?namespace=${namespace}&new=true`);
  await page.getByLabel("Name", { exact: true }).fill("billing");
  await page.locator(".editor textarea").fill('path "kv/billing/*" { capabilities = ["read"] }');
  await expect(page.locator(".editor-status")).toContainText("kv/data/billing/*");
  await expect(page.locator(".editor-status")).not.toContainText("Valid");
  await page.getByRole("button", { name: "Review" }).click();
  await expect(dialog(page).getByRole("region", { name: "Holders" })).toContainText("finance");
  await confirmDialog(page, "Create");
  await page.getByRole("button", { name: "Delete the policy" }).click();
  await expect(dialog(page).getByRole("region", { name: "Holders" })).toContainText("finance");
  await expectAccessible(page);
});

test("a mount counts repeated reads, and their entries can be read and verified", async ({
  page,
  cluster,
  namespace,
}) => {
  await logIn(page, cluster, "root", `/access/mounts?namespace=${namespace}`);
  await click(page, "New mount");
  await control(page, "Path").fill("hot");
  await control(page, "Count repeated reads for").fill("3s");
  await confirmDialog(page, "Create");
  const row = page.getByRole("table", { name: "Mounts" }).getByRole("row", { name: "hot/" });
  await expect(row).toContainText("Counts reads (3s)");
  await cluster.vault(`${namespace}/hot/data/db`, { data: { password: "p" } });
  for (let count = 0; count < 4; count++) await cluster.vault(`${namespace}/hot/data/db`, undefined, { node: 0 });

  await choose(page, "Actions for hot", "Edit");
  await control(page, "Count repeated reads for").fill("10m");
  await dialog(page).getByRole("button", { name: "Save" }).click();
  await expect(dialog(page)).toContainText("from 1s to 300s");
  await control(page, "Count repeated reads for").fill("");
  await confirmDialog(page, "Save");
  await expect(row).not.toContainText("Counts reads");
  expect(await read(cluster, `${namespace}/sys/mounts/hot/tune`)).not.toHaveProperty("repeated_read_window");

  await expect.poll(() => cluster.audit({ namespace, mount: "hot", actions: ["get"] })).toHaveLength(2);
  await visit(page, `/audit?namespace=${namespace}&mount=hot&action=get`);
  const entries = page.getByRole("table").locator("tbody tr");
  for (const words of [/hot\/\/db earlier.*last at.*3 requests/, /repeats within 3 s are counted/]) {
    await entries.filter({ hasText: words }).getByRole("button").first().click();
    await page.getByLabel("Audit keys").fill(await cluster.shell("conclave audit key"));
    await page.getByRole("button", { name: "Verify", exact: true }).click();
    await expect(dialog(page)).toContainText("This entry is in the signed log");
    await page.keyboard.press("Escape");
  }
});

test("among 10,000 mounts, each offers only the permitted actions", async ({ page, cluster }) => {
  const { token } = await cluster.createToken('path "sys/mounts/many-9999/tune" { capabilities = ["update"] }');
  const kv = (await cluster.send("/conclave/v1/mounts/list", {})).body.mounts.find(
    (mount: { is_default: boolean }) => mount.is_default,
  );
  const mounts = Array.from({ length: 10_000 }, (_, index) => ({
    ...kv,
    path: `many-${index}/`,
    accessor: `kv_${index}`,
    is_default: false,
  }));
  await page.route("**/mounts/list", (route) => route.fulfill({ json: { mounts } }));
  await logIn(page, cluster, { token }, "/access/mounts");
  await page.getByLabel("Filter mounts").fill("many-9999");
  await page.getByRole("button", { name: "Actions for many-9999" }).click();
  await expect(page.getByRole("menuitem", { name: "Edit" })).toBeVisible();
  await expect(page.getByRole("menuitem", { name: "Remove" })).toHaveCount(0);
});

test("a group names its members and suggests people beyond the first 10,000", async ({ page, cluster, namespace }) => {
  await cluster.vault(`${namespace}/identity/entity`, { name: "zoe" });
  const { id } = await read(cluster, `${namespace}/identity/entity/name/zoe`);
  await cluster.vault(`${namespace}/identity/group`, { name: "large", member_entity_ids: [id] });
  const group = await read(cluster, `${namespace}/identity/group/name/large`);
  let pageCount = 0;
  await page.route("**/tasks/people/list", (route) => {
    pageCount++;
    const start = Number(route.request().postDataJSON().after ?? 0);
    const items = Array.from({ length: 1000 }, (_, index) => ({ id: `${start + index}`, name: `p${start + index}` }));
    return route.fulfill({ json: { items, next: start < 10_000 ? `${start + 1000}` : null } });
  });
  await logIn(page, cluster, "root", `/access/groups?namespace=${namespace}&group=${group.id}`);
  await expect(page.getByText(`zoe (${id})`)).toBeVisible();
  expect(pageCount).toBe(1);
  await click(page, "Edit");
  await page.getByPlaceholder("Find a person").fill("p10999");
  await expect(page.getByRole("button", { name: "Add p10999" })).toBeVisible();
});

test("mounts and namespaces are created, tuned and removed", async ({ page, cluster, namespace }) => {
  await logIn(page, cluster, "root", "/access/mounts");
  await expect(page.getByRole("row", { name: "Default" })).toContainText("and conclave get read too");
  await page.goto(`${page.url()}?namespace=${namespace}`);
  await click(page, "New mount");
  await control(page, "Path").fill("shop/");
  await confirmDialog(page, "Create");
  await cluster.vault(`${namespace}/shop/config`, { delete_version_after: "1h" });
  await choose(page, "Actions for shop", "Rules for versions");
  await control(page, "Versions to keep").fill("3");
  await confirmDialog(page, "Save");
  const rules = { max_versions: 3, delete_version_after: "1h0m0s" };
  expect(await read(cluster, `${namespace}/shop/config`)).toMatchObject(rules);
  await removeByName(page, "shop", `${namespace}/shop`);
  const removed = page.getByRole("table", { name: "Removed mounts" }).getByRole("row", { name: `${namespace}/shop/` });
  await removed.getByRole("button", { name: "Restore" }).click();
  await confirmDialog(page, "Restore");
  expect(await read(cluster, `${namespace}/shop/config`)).toMatchObject(rules);

  await click(page, "Namespaces");
  await page.getByRole("button", { name: "New namespace" }).click();
  await control(page, "Name").fill("child");
  await control(page, "Metadata").fill("owner=a=b\nregion=eu");
  await confirmDialog(page, "Create");
  await choose(page, "Actions for child", "Edit");
  await control(page, "Metadata").fill("owner=a=b");
  await confirmDialog(page, "Save");
  expect((await read(cluster, `${namespace}/sys/namespaces/child`)).custom_metadata).toEqual({ owner: "a=b" });
  await removeByName(page, "child", `${namespace}/child`);
  await expect(page.getByText("No namespaces below this one")).toBeVisible();
});
