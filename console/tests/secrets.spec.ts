// The Secrets page: finding, reading, editing and deleting.

import { readFileSync } from "node:fs";
import type { Page } from "@playwright/test";
import type { Cluster } from "./support/cluster";
import { choose, confirmDialog, expect, expectAccessible, logIn, settle, test, visit } from "./support/test";

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const versionRow = (page: Page, version: number) => page.getByRole("row").filter({ has: button(page, `v${version}`) });
const clipboard = (page: Page) => page.evaluate(() => navigator.clipboard.readText());
const shownCommand = (page: Page) => page.getByRole("dialog").last().locator(".cli code").innerText();

async function readCount(cluster: Cluster, secret: string): Promise<number> {
  const entries = await cluster.audit({ secret, actions: ["get"], outcome: "done" });
  return entries.length;
}

async function save(page: Page): Promise<void> {
  await button(page, "Review changes").click();
  await confirmDialog(page, "Save");
}

test("the search and the tree reach all mounts, by keyboard", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada");
  await settle(page);
  await page.keyboard.press("/");
  await page.keyboard.type("prod gatewy");
  await expect(page.getByRole("table", { name: "Matches" }).getByRole("link")).toHaveCount(2);
  await expect(page).toHaveURL(/q=prod\+gatewy/);
  await expectAccessible(page);
  await page.getByRole("link", { name: /eu\/shop/ }).click();
  await expect(page).toHaveURL(/\/ui\/secrets\/eu\/shop\/prod\/gateway$/);
  await expect(page.locator(".cli")).toHaveText("conclave get --namespace eu --mount shop prod/gateway");
  await page.goBack();
  await expect(page.getByRole("searchbox")).toHaveValue("prod gatewy");
  await page.getByRole("searchbox").fill("no such thing at all");
  await expect(page.getByText("No secret matches")).toBeVisible();

  await page.getByRole("searchbox").clear();
  await button(page, "legacy").press("ArrowRight");
  await expect(page.getByRole("link", { name: "ftp" })).toBeVisible();
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await expect(button(page, "Reveal")).toBeVisible();
  await page.keyboard.press("v");
  await button(page, "Reveal host").press("Enter");
  await expect(page.getByText("ftp.warehouse.example")).toBeVisible();

  await page.keyboard.press("Control+k");
  await page.keyboard.type("dns token");
  await expect(page.getByRole("option").first()).toContainText("platform//dns/api-token");
  await expectAccessible(page);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("heading", { name: "api-token" })).toBeVisible();
  for (const key of ["g", "c"]) await page.keyboard.press(key);
  await expect(page).toHaveURL(/\/ui\/cluster/);
});

test("a long directory loads as it is scrolled", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.shell("seq -f 'V%04g=x' 600 | conclave import env - --prefix long/");
  await logIn(page, cluster, "root", "/secrets/secret/long/");
  await expect(async () => {
    await page.evaluate(() => scrollBy(0, 100_000));
    await expect(page.getByRole("link", { name: "V0600" })).toBeInViewport({ timeout: 500 });
  }).toPass();
  expect(await page.getByRole("row").count()).toBeLessThan(100);
});

test("one read shows the fields, and each stays masked until it is revealed", async ({ page, cluster }) => {
  await cluster.put("read/db", '{"user":"web","password":"hunter2"}');
  await logIn(page, cluster, "ada", "/secrets/secret/read/db");
  await expect(versionRow(page, 1)).toContainText("Active");
  expect(await readCount(cluster, "read/db")).toBe(0);

  for (const [index, action] of ["Show fields", "Reveal", "Copy"].entries()) {
    await page.evaluate(() => navigator.clipboard.writeText("untouched"));
    await button(page, action).click();
    await expect(page.locator(".field-list dt")).toHaveText(["user", "password"]);
    expect(await page.content()).not.toMatch(/hunter2|>web</);
    expect(await clipboard(page)).toBe("untouched");

    await button(page, "Reveal user").click();
    await expect(page.getByText("web", { exact: true })).toBeVisible();
    await button(page, "Copy password").click();
    await expect.poll(() => clipboard(page)).toBe("hunter2");
    await choose(page, "Actions for all fields", "Copy as JSON");
    await expect.poll(() => clipboard(page)).toBe('{"user":"web","password":"hunter2"}');
    expect(await page.content()).not.toContain("hunter2");
    await button(page, "Reveal all").click();
    await expect(page.getByText("hunter2")).toBeVisible();
    if (index === 0) await expectAccessible(page);
    await button(page, "Hide").click();
    await expect(page.getByText("hunter2")).toHaveCount(0);
    expect(await readCount(cluster, "read/db")).toBe(index + 1);
  }

  await cluster.put("read/plain", "hunter3");
  await visit(page, "/secrets/secret/read/plain");
  await button(page, "Copy").click();
  await expect.poll(() => clipboard(page)).toBe("hunter3");
  await button(page, "Show fields").click();
  await expect(button(page, "Reveal the value")).toBeVisible();
  expect(await page.content()).not.toContain("hunter3");
});

test("the editor and its review mask each field, and save the others unchanged", async ({ page, cluster }) => {
  const value =
    '{"old":"x","host":"db","password":"hunter2","ca":"a\\r\\nb\\n","id":12345678901234567890,"pool":{"max": 1.0}}';
  await cluster.put("masked/db", value);
  await logIn(page, cluster, "ada", "/secrets/secret/masked/db");
  const dialog = page.getByRole("dialog");
  const readable = () =>
    dialog
      .locator("textarea")
      .evaluateAll((controls: HTMLTextAreaElement[]) =>
        controls.flatMap((control) =>
          getComputedStyle(control).getPropertyValue("-webkit-text-security") === "none" ? control.value : [],
        ),
      );
  await button(page, "Edit").click();
  await button(page, "Copy field 3").click();
  await expect.poll(() => clipboard(page)).toBe("hunter2");
  expect(await readable()).toEqual([]);
  for (const keys of ["Control+a", "Control+x"]) await page.getByLabel("Value of field 4").press(keys);
  await expect(page.getByText("Reveal the value before you copy")).toBeVisible();
  expect(await clipboard(page)).toBe("hunter2");
  await button(page, "Reveal field 2").click();
  await page.getByLabel("Value of field 2").fill("db2");
  // The password moves to the position of the revealed field.
  await button(page, "Remove field 1").click();
  await expect.poll(readable).toEqual(["db2"]);
  await page.getByRole("radio", { name: "Text" }).check();
  await expect.poll(readable).toEqual([]);
  await page.getByRole("radio", { name: "Fields" }).check();
  const buffer = Buffer.from('password="hunter3 "\nTOKEN=t\n');
  await dialog.locator("input[type=file]").setInputFiles({ name: ".env", mimeType: "text/plain", buffer });
  await expect(page.getByLabel("Name of field 6")).toHaveValue("TOKEN");

  await button(page, "Review changes").click();
  await expect(dialog).toContainText("2 fields changed, 1 field added, 1 field removed");
  await expect(dialog.locator(".added").filter({ hasText: "password" })).toContainText("Invisible characters");
  await button(page, "Reveal the new host").click();
  await expect(dialog.getByText("db2")).toBeVisible();
  expect(await page.content()).not.toContain("hunter");
  await confirmDialog(page, "Save");
  expect(String(await cluster.get("masked/db"))).toBe(
    value
      .replace('"old":"x","host":"db","password":"hunter2"', '"host":"db2","password":"hunter3 "')
      .replace(/}$/, ',"TOKEN":"t"}'),
  );
});

test("a field is shared from the version that is shown, and a value from the active one", async ({ page, cluster }) => {
  await cluster.put("shared/db", '{"user":"web","password":"hunter2"}');
  await logIn(page, cluster, "ada", "/secrets/secret/shared/db");
  await expect(versionRow(page, 1)).toContainText("Active");
  await cluster.put("shared/db", '{"user":"web","password":"hunter3"}');
  await button(page, "Share").click();
  expect(await shownCommand(page)).toMatch(/^conclave share .*shared\/db --version 2/);
  await confirmDialog(page, "Cancel");
  expect(await readCount(cluster, "shared/db")).toBe(0);

  await button(page, "Show fields").click();
  await button(page, "Share password").waitFor();
  await cluster.put("shared/db", "{}");
  await button(page, "Share password").click();
  expect(await shownCommand(page)).toContain("--version 2 --field password");
});

test("the search says which tag or description matched", async ({ page, cluster }) => {
  await cluster.put("reasons/a", "x");
  await cluster.native("store/metadata", {
    secret: "reasons/a",
    edit: { tags: ["quokka", "eu"], description: "Signs invoices" },
  });
  await logIn(page, cluster, "ada", "/secrets?q=quokka+invoices");
  await expect(page.locator(".match-reason")).toHaveText(["quokka", "Signs invoices"]);
  await expectAccessible(page);
});

test("a limited version is read only after a warning", async ({ page, cluster }) => {
  const { secret_key, project_id } = cluster.info.scaleway;
  const scaleway = (path: string, body: object) =>
    cluster.send(`/secret-manager/v1beta1/regions/fr-par/${path}`, body, { headers: { "X-Auth-Token": secret_key } });
  const ephemeral_policy = { expires_once_accessed: true, action: "disable" };
  const { body } = await scaleway("secrets", { project_id, name: "read-once", ephemeral_policy });
  await scaleway(`secrets/${body.id}/versions`, { data: btoa("only once") });

  await logIn(page, cluster, "ada", "/secrets/secret/read-once");
  for (const action of ["Copy", "Edit", "Reveal"]) {
    await button(page, action).click();
    await expect(page.getByRole("dialog")).toContainText("This is the last read of version 1");
    await confirmDialog(page, "Cancel");
  }
  expect(await readCount(cluster, "read-once")).toBe(0);
  await button(page, "Reveal").click();
  await confirmDialog(page, "Use the last read");
  await expect(versionRow(page, 1)).not.toContainText("Active");
  await expect(page.getByText("only once")).toBeVisible();
});

test("a secret is created and edited as fields, text and a file @smoke", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada");
  await button(page, "New secret").click();
  await page.getByLabel("Name", { exact: true }).fill("edit/db");
  await page.getByLabel("Name of field 1").fill("id");
  await page.getByLabel("Value of field 1").fill("12345678901234567890123");
  await button(page, "Store field 1 as JSON instead of a string").click();
  await button(page, "Add a field").click();
  await page.getByLabel("Name of field 2").fill("password");
  await page.getByLabel("Value of field 2").fill("first");
  await expectAccessible(page);
  await save(page);
  await expect(versionRow(page, 1)).toContainText("user:ada");

  await button(page, "Edit").click();
  await button(page, "Generate a random value for field 2").click();
  await button(page, "Review changes").click();
  await button(page, "Reveal all").click();
  await expect(page.locator(".diff .removed")).toHaveText(/password\s*first/);
  await expect(page.locator(".diff .added")).toHaveText(/password\s*\w{32}$/);
  expect(await shownCommand(page)).toBe("conclave put edit/db --activate --cas 1");
  await expectAccessible(page);
  await confirmDialog(page, "Save");
  expect(String(await cluster.get("edit/db"))).toMatch(/^\{"id":12345678901234567890123,"password":"\w{32}"\}$/);

  await expect(versionRow(page, 2)).toContainText("Active");
  await button(page, "Edit").click();
  await page.getByRole("radio", { name: "Text" }).check();
  await page.getByRole("textbox", { name: "Value" }).fill("two\nlines\n");
  await page.keyboard.press("Escape");
  await confirmDialog(page, "Cancel");
  await page.getByLabel("Store it as it is").check();
  await button(page, "Review changes").click();
  await page.getByLabel("Activate immediately").uncheck();
  await confirmDialog(page, "Save");
  await expect(versionRow(page, 3)).toContainText("Inactive");
  await button(page, "Activate").click();
  await confirmDialog(page, "Activate");
  expect(String(await cluster.get("edit/db"))).toBe("two\nlines\n");

  const buffer = Buffer.from([0, 255, 13, 10, 128]);
  await expect(versionRow(page, 3)).toContainText("Active");
  await choose(page, "More actions", "Replace without reading");
  await page.getByRole("radio", { name: "File" }).check();
  await page.locator("input[type=file]").setInputFiles({ name: "key.der", mimeType: "application/x", buffer });
  await save(page);
  await expect(versionRow(page, 4)).toContainText("Active");
  await button(page, "Reveal").click();
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
  expect(readFileSync(await download.path())).toEqual(buffer);
});

test("a conflicting edit overwrites nothing", async ({ page, cluster }) => {
  await cluster.put("conflict/db", '{"user":"a","password":"a"}');
  await logIn(page, cluster, "ada", "/secrets/secret/conflict/db");
  await button(page, "Edit").click();
  await page.getByLabel("Value of field 2").fill("mine");
  await cluster.put("conflict/db", '{"user":"theirs","password":"a"}');
  await button(page, "Review changes").click();
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("Another user changed this secret");
  expect(String(await cluster.get("conflict/db"))).toBe('{"user":"theirs","password":"a"}');

  await button(page, "Load their version").click();
  await expect(page.getByText("This compares with version 2 now")).toBeVisible();
  await confirmDialog(page, "Save");
  expect(String(await cluster.get("conflict/db"))).toBe('{"user":"theirs","password":"mine"}');

  await page.getByRole("link", { name: "conflict" }).click();
  await button(page, "New secret").click();
  await page.getByLabel("Name", { exact: true }).fill("conflict/db");
  await page.getByLabel("Value of field 1").fill("again");
  await button(page, "Review changes").click();
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("already exists");
});

test("versions are compared, rolled back, deleted, undeleted and destroyed", async ({ page, cluster }) => {
  for (const value of ["one", "two", "three"]) await cluster.put("versions/key", value);
  await logIn(page, cluster, "ada", "/secrets/secret/versions/key");
  await choose(page, "Actions for version 1", "Compare with version 3");
  await expect(page.locator(".diff .mask")).toHaveCount(2);
  await button(page, "Reveal all").click();
  await expect(page.locator(".diff li")).toHaveText([/one/, /three/]);
  await confirmDialog(page, "Close");

  await choose(page, "More actions", "Roll back to version 2");
  await confirmDialog(page, "Roll back");
  await expect(versionRow(page, 2)).toContainText("Active");
  expect(String(await cluster.get("versions/key"))).toBe("two");

  await choose(page, "More actions", "Delete version 2");
  await expectAccessible(page);
  await confirmDialog(page, "Delete");
  await expect(versionRow(page, 2)).toContainText("Deleted");
  await button(page, "Undelete").click();
  await confirmDialog(page, "Undelete");
  await expect(versionRow(page, 2)).toContainText("Active");

  await choose(page, "Actions for version 1", "Destroy version 1");
  await confirmDialog(page, "Destroy");
  const read = await cluster.send("/conclave/v1/store/get", { secrets: [{ name: "versions/key", version: 1 }] });
  expect(read.status).toBe(404);

  await choose(page, "More actions", "Destroy the secret");
  const confirmation = page.getByLabel("Type versions/key to confirm");
  await confirmation.fill("key");
  await expect(button(page, "Destroy")).toBeDisabled();
  await confirmation.fill("versions/key");
  await confirmDialog(page, "Destroy");
  await expect(page.getByText("No secrets here")).toBeVisible();
  await page.goto(`${cluster.url}/ui/secrets/secret/versions/key`);
  await expect(page.getByText("There is no such secret")).toBeVisible();
});

test("metadata is edited, and the shown command does the same", async ({ page, cluster }) => {
  for (const name of ["meta/page", "meta/cli"]) await cluster.put(name, "x");
  await logIn(page, cluster, "ada", "/secrets/secret/meta/page");
  await button(page, "Edit the metadata").click();
  await page.getByLabel("Description").fill("The team's $KEY");
  await page.getByLabel("Tags").fill("prod, eu");
  await button(page, "Add an entry").click();
  await page.getByLabel("Key 1").fill("owner");
  await page.getByLabel("Value 1").fill("web team");
  await page.getByLabel("Versions to retain").fill("5");
  await page.getByLabel("TTL of new versions").fill("soon");
  await expect(button(page, "Save")).toBeDisabled();
  await expectAccessible(page);
  await page.getByLabel("TTL of new versions").fill("1d 12h");
  await page.getByLabel("Protect from deletion").check();
  await cluster.shell((await shownCommand(page)).replace("meta/page", "meta/cli"));
  await confirmDialog(page, "Save");
  await expect(page.getByText("Protected", { exact: true })).toBeVisible();
  for (const secret of ["meta/page", "meta/cli"]) {
    expect(await cluster.native("store/info", { secret })).toMatchObject({
      description: "The team's $KEY",
      tags: ["prod", "eu"],
      custom: { owner: "web team" },
      max_versions: 5,
      version_ttl_ms: 36 * 3_600_000,
      is_protected: true,
    });
  }

  await button(page, "Edit the metadata").click();
  await page.getByLabel("Description").fill("Mine");
  await cluster.native("store/metadata", { secret: "meta/page", edit: { description: "Theirs" } });
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("Another user changed the metadata");
});

test("a .env file is previewed and imported without reading a value", async ({ page, cluster }) => {
  await cluster.put("env/SAME", "1");
  await cluster.put("env/CHANGED", "old");
  await logIn(page, cluster, "ada", "/secrets");
  await button(page, "Import a file").click();
  await page.getByLabel("Directory").fill("env/");
  async function preview(text: string) {
    await page
      .locator("input[type=file]")
      .setInputFiles({ name: ".env", mimeType: "text/plain", buffer: Buffer.from(text) });
    await button(page, "Preview").click();
  }
  await preview("A=1\nB='open");
  await expect(page.getByRole("alert")).toContainText("line 2");
  await preview('SAME=1\nexport CHANGED="a\\nb"\nNEW=$HOME # comment\nSKIPPED=x\n');
  await page.getByRole("checkbox", { name: "SKIPPED" }).uncheck();
  await expectAccessible(page);
  await button(page, "Import 3 variables").click();
  await expect(page.getByRole("dialog").locator(".badge")).toHaveText(["Unchanged", "Changed", "Created"]);
  await confirmDialog(page, "Done");
  await visit(page, "/secrets/secret/env/");
  await expect(page.getByRole("table").getByRole("link")).toHaveText(["CHANGED", "NEW", "SAME"]);
  expect(await readCount(cluster, "env/*")).toBe(0);
  expect([String(await cluster.get("env/CHANGED")), String(await cluster.get("env/NEW"))]).toEqual(["a\nb", "$HOME"]);
});

test("a user with few permissions sees only what they may use", async ({ page, cluster }) => {
  const since_ms = Date.now();
  await logIn(page, cluster, "linus");
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText([
    "Overview",
    "Secrets",
    "History",
    "Access",
  ]);
  await expect(page.locator(".row-target")).toHaveText(["secret", "dev", "staging"]);
  await button(page, "New secret").click();
  await expect(page.getByLabel("Name", { exact: true })).toHaveValue("dev/");
  await confirmDialog(page, "Cancel");
  await page.getByRole("searchbox").fill("checkout database");
  await expect(page.locator(".row-target")).toHaveText([/dev/, /staging/]);

  await page.getByRole("link", { name: /staging/ }).click();
  await expect(button(page, "Reveal")).toBeVisible();
  await expect(page.getByRole("button", { name: /^(Edit|Actions for version 2)/ })).toHaveCount(0);
  await expect(page.getByRole("link", { name: "Consumers" })).toHaveCount(0);
  await button(page, "More actions").click();
  await expect(page.getByRole("menuitem")).toHaveText(["Copy the name", "Compare stages"]);

  await page.goto(`${cluster.url}/ui/secrets/secret/dev/mail/smtp`);
  await expect(button(page, "Edit")).toBeVisible();
  await page.goto(`${cluster.url}/ui/secrets/secret/prod/checkout/database`);
  await expect(page.getByText("You do not have access")).toBeVisible();
  await expectAccessible(page);
  await page.goto(`${cluster.url}/ui/secrets/payments/prod/gateway`);
  await expect(page.getByText("There is no such mount")).toBeVisible();
  expect(await cluster.audit({ identity: "user:linus", outcome: "denied", since_ms })).toEqual([]);
});

test("a user who may only read a value is told that the read may be limited", async ({ page, cluster }) => {
  const reader = await cluster.createToken('path "secret/data/prod/mail/smtp" { capabilities = ["read"] }');
  await logIn(page, cluster, reader, "/secrets/secret/prod/mail/smtp");
  await button(page, "Reveal").click();
  await confirmDialog(page, "Read");
  await button(page, "Reveal username").click();
  await expect(page.getByText("no-reply")).toBeVisible();
});

test("a page recovers when its node does", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.put("outage", "x");
  await logIn(page, cluster, "root");
  await page.getByRole("link", { name: "outage" }).waitFor();
  await cluster.kill(0);
  await page.getByRole("link", { name: "outage" }).click();
  await expect(page.getByRole("alert")).toContainText("The cluster is not available");
  await expectAccessible(page);
  await cluster.restart(0);
  await button(page, "Try again").click();
  await expect(button(page, "Reveal")).toBeVisible();
});

test("forms, the search and the audit filter take printed names", async ({ page, cluster }) => {
  await cluster.put("printed/db", "leaked");
  await cluster.get("printed/db");
  await logIn(page, cluster, "root");
  await button(page, "New secret").click();
  const name = page.getByRole("dialog").getByLabel("Name", { exact: true });
  await name.fill("secret/printed/db");
  await expect(button(page, "Review changes")).toBeDisabled();
  await page.getByLabel("as part of the name").check();
  await expect(button(page, "Review changes")).toBeEnabled();
  await button(page, "Use printed/db").click();
  await expect(name).toHaveValue("printed/db");
  await name.fill("eu/shop//prod/gateway");
  await expect(name).toHaveValue("prod/gateway");
  await expect(page.getByRole("dialog").locator("option:checked").first()).toHaveText("eu/shop/");
  await button(page, "Cancel").click();

  await page.getByRole("searchbox").fill("eu/shop//prod/gateway");
  await page.getByRole("table", { name: "Matches" }).getByRole("link").first().click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("eu/shop//prod/gateway");
  await visit(page, "/access/check?path=platform/db");
  await expect(page.locator(".checked-path").filter({ hasText: "secret/data/platform/db" })).toBeVisible();
  await page.getByRole("textbox", { name: "Path" }).fill("eu/shop//prod/gateway");
  await page.keyboard.press("Enter");
  await expect(page.getByText("in the namespace eu")).toBeVisible();
  for (const secret of ["printed/db", "secret/printed/db", "secret//printed/db"]) {
    await visit(page, `/audit?secret=${secret}`);
    await settle(page);
    await expect(page.getByRole("row").filter({ hasText: "read printed/db" })).toHaveCount(1);
  }
});

test("links use the public address, and a second secret/ is reported", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await cluster.put("db", "x");
  await cluster.native("cluster/update", { public_address: "secrets.invalid:8200" });
  await cluster.vault("sys/remount", { from: "secret", to: "old" });
  await cluster.vault("sys/mounts/secret", { type: "kv-v2" });
  await logIn(page, cluster, "root");
  await expect(page.getByText("secret/ is not the default mount")).toBeVisible();
  await visit(page, "/share/new");
  await page.getByRole("textbox").first().fill("x");
  await button(page, "Create link").click();
  await expect(page.getByText("https://secrets.invalid:8200/ui/share#")).toBeVisible();
});

test("a secret that was imported from KV v1 shows the limit that a write applies", async ({ page, cluster }) => {
  const versions = [{ version: 1, value: btoa("first") }];
  await cluster.native("secrets/import", {
    secret: "from-v1",
    active: 1,
    about: { keep_versions_in_force: 1 },
    versions,
  });
  const reader = await cluster.createToken('path "secret/metadata/from-v1" { capabilities = ["read"] }');
  await logIn(page, cluster, reader, "/secrets/secret/from-v1");
  await expect(page.getByText("10 versions")).toBeVisible();
  await cluster.put("from-v1", "second");
  expect(await cluster.native("store/info", { secret: "from-v1" })).toMatchObject({
    max_versions: 10,
    versions: [{}, {}],
  });
});
