// Every editor saves what it loaded, apart from the user's edit: byte for byte, and setting for setting.

import type { Locator, Page } from "@playwright/test";
import { confirmDialog, expect, expectAccessible, logIn, test, visit } from "./support/test";

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

/** Types at the end of a text control. */
async function append(control: Locator, text: string): Promise<void> {
  await control.press("Control+End");
  await control.pressSequentially(text);
}

/** Makes an edit and takes it back. */
async function touch(control: Locator): Promise<void> {
  await append(control, "x");
  await control.press("Backspace");
}

test("the value editor saves an unedited value byte for byte, from every format", async ({ page, cluster }) => {
  const values = [
    '{\r\n\t"url": "a\\/\\u00e9\\r\\n",\r\n\t"id" : 12345678901234567890.10\r\n}\r\n',
    '{"value":"x"}',
    '{"":""}',
    "\ufeff one\r\ntwo\rthree\n\0 ",
    Buffer.from([0, 255, 13, 10]),
  ];
  await logIn(page, cluster, "ada");
  for (const [index, value] of values.entries()) {
    const name = `round-trip/${index}`;
    // An unchanged active version cannot be saved, so this edits an older one.
    for (const version of [value, "newer"]) await cluster.put(name, version);
    await visit(page, `/secrets/secret/${name}?version=1`);
    await button(page, "Edit").click();
    await page.getByRole("radio", { name: "Fields" }).check();
    await touch(page.getByLabel("Value of field 1", { exact: true }));
    await page.getByRole("radio", { name: "Text" }).check();
    await touch(page.getByRole("textbox", { name: "Value" }));
    await page.getByRole("radio", { name: "File" }).check();
    await button(page, "Review changes").click();
    await confirmDialog(page, "Save");
    expect(await cluster.get(name)).toEqual(Buffer.from(value));
  }
});

test("editing one field or line leaves the rest of the value as it was", async ({ page, cluster }) => {
  const file = '{\n  "url": "a\\/\\u00e9",\n  "host": "db"\n}\n';
  await cluster.put("span/json", file);
  await cluster.put("span/text", "one\r\ntwo\r\n");
  await logIn(page, cluster, "ada", "/secrets/secret/span/json");
  for (const [name, label, typed, expected] of [
    ["span/json", "Value of field 2", "2", file.replace("db", "db2")],
    ["span/text", "Value", "three\n", "one\r\ntwo\r\nthree\r\n"],
  ] as const) {
    await visit(page, `/secrets/secret/${name}`);
    await button(page, "Edit").click();
    await append(page.getByRole("textbox", { name: label, exact: true }), typed);
    await button(page, "Review changes").click();
    await confirmDialog(page, "Save");
    expect(String(await cluster.get(name))).toBe(expected);
  }
});

test("a JSON typo is saved only after an explicit choice", async ({ page, cluster }) => {
  const typo = '{"username":"app","password":"new",}';
  await cluster.put("typo/db", '{"username":"app","password":"old"}');
  await logIn(page, cluster, "ada", "/secrets/secret/typo/db");
  await button(page, "Edit").click();
  await page.getByRole("radio", { name: "Text" }).check();
  await page.getByRole("textbox", { name: "Value" }).fill(typo);
  await expect(button(page, "Review changes")).toBeDisabled();
  await expect(page.getByRole("dialog")).toContainText("Line 1, column 36: expected a field name");
  await expectAccessible(page);
  await page.getByLabel("Store it as it is").check();
  await button(page, "Review changes").click();
  await confirmDialog(page, "Save");
  expect(String(await cluster.get("typo/db"))).toBe(typo);
});

test("the metadata editor keeps every setting, and an edit changes only its own", async ({ page, cluster }) => {
  const secret = "round-trip/metadata";
  const edit = {
    description: " one\r\ntwo ",
    tags: ["a,b", " c", '"d"'],
    custom: { " key": "value " },
    max_versions: 7,
    version_ttl_ms: 90_061_500,
    cas_required: true,
    is_protected: true,
  };
  await cluster.put(secret, "x");
  await cluster.native("store/metadata", { secret, edit });
  const before = await cluster.native("store/info", { secret });
  await logIn(page, cluster, "ada", `/secrets/secret/${secret}`);
  await button(page, "Edit the metadata").click();
  for (const control of await page.getByRole("dialog").getByRole("textbox").all()) await touch(control);
  await confirmDialog(page, "Save");
  expect(await cluster.native("store/info", { secret })).toEqual(before);

  await button(page, "Edit the metadata").click();
  await append(page.getByLabel("Tags"), ", e");
  await append(page.getByLabel("Description"), "!");
  await confirmDialog(page, "Save");
  const expected = { ...edit, tags: [...edit.tags, "e"], description: `${edit.description}!` };
  expect(await cluster.native("store/info", { secret })).toMatchObject(expected);
});

test("the policy editor keeps the expiry, the flags and the line endings", async ({ page, cluster }) => {
  const path = "sys/policies/acl/on-call";
  const policy = 'path "secret/data/prod/*" {\r\n  capabilities = ["read"]\r\n}\r\n';
  const flags = { allow_slashes_in_identity_templates: true, allow_wildcards_in_identity_templates: true };
  await cluster.vault(path, { policy, ttl: "48h", cas_required: true, cas: -1, ...flags });
  const before = (await cluster.vault(path)).data;
  await logIn(page, cluster, "ada", "/access/policies?name=on-call");
  const editor = page.locator(".editor textarea");
  await expect(button(page, "Review")).toBeVisible();
  await touch(editor);
  await expect(button(page, "Review")).toBeDisabled();
  await expect(page.getByText("Expires in 2d")).toBeVisible();

  await append(editor, "# ticket 42");
  await button(page, "Review").click();
  await expect(page.getByRole("dialog")).toContainText(/stay as they are.*Expires.*Check-and-set.*Slashes.*Wildcards/s);
  await expect(page.getByRole("dialog").locator(".cli")).toContainText(`expiration=${before.expiration}`);
  await expectAccessible(page);
  await confirmDialog(page, "Save");
  const changes = { policy: `${policy}# ticket 42`, version: 2, modified: expect.any(String) };
  expect((await cluster.vault(path)).data).toEqual({ ...before, ...changes });
});

test("importing the .env file of a directory changes nothing in it", async ({ page, cluster }) => {
  const values = { PLAIN: "x", LINES: "a\nb\n", QUOTES: ' "$A" # ', JSON: '{ "a": 1.0 }' };
  const describe = () =>
    Promise.all(Object.keys(values).map((name) => cluster.native("store/info", { secret: `round-trip/env/${name}` })));
  for (const [name, value] of Object.entries(values)) await cluster.put(`round-trip/env/${name}`, value);
  const before = await describe();
  const buffer = Buffer.from(await cluster.shell("conclave export --prefix round-trip/env/"));
  await logIn(page, cluster, "ada", "/secrets");
  await button(page, "Import a file").click();
  await page.getByLabel("Directory").fill("round-trip/env/");
  await page.locator("input[type=file]").setInputFiles({ name: ".env", mimeType: "text/plain", buffer });
  await button(page, "Preview").click();
  await button(page, "Import 4 variables").click();
  await expect(page.getByRole("dialog").locator(".badge")).toHaveText(Array(4).fill("Unchanged"));
  expect(await describe()).toEqual(before);
});

test("a name with a misplaced slash is explained before it is sent", async ({ page, cluster }) => {
  await logIn(page, cluster, "ada");
  await button(page, "New secret").click();
  await page.getByLabel("Value of field 1").fill("x");
  for (const [name, problem] of [
    ["/app/db", "cannot start with a slash"],
    ["app//db", "two slashes in a row"],
    ["app/../db", "as a segment"],
  ] as const) {
    await page.getByLabel("Name", { exact: true }).fill(name);
    await expect(page.getByRole("dialog")).toContainText(problem);
    await expect(button(page, "Review changes")).toBeDisabled();
  }
  await button(page, "Cancel").click();
  await confirmDialog(page, "Discard");
  await button(page, "Import a file").click();
  await page.getByLabel("Directory").fill("/app/");
  await expect(page.getByRole("dialog")).toContainText("cannot start with a slash");
});
