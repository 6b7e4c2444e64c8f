// Helpers for the editor of a directory.

import type { Page } from "@playwright/test";
import type { Cluster } from "./cluster";

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
export const field = (page: Page, name: string) => page.getByRole("textbox", { name, exact: true });
export const select = (page: Page, name: string) =>
  page.getByRole("checkbox", { name: `Select ${name}`, exact: true }).check();
export const reviewed = (page: Page) => page.getByRole("list", { name: "Changes to save" }).locator("> li");
export const readCount = async (cluster: Cluster, secret: string) =>
  (await cluster.audit({ secret, actions: ["get"], outcome: "done" })).length;

export async function fill(
  cluster: Cluster,
  directory: string,
  values: Record<string, string | Buffer>,
): Promise<void> {
  for (const [name, value] of Object.entries(values)) await cluster.put(directory + name, value);
}

/** The active values of a directory, by name. */
export async function valuesIn(cluster: Cluster, prefix: string): Promise<Record<string, string>> {
  const values: Record<string, string> = {};
  for (const { name, active } of (await cluster.native("store/list", { prefix })).secrets) {
    if (active) values[name.slice(prefix.length)] = String(await cluster.get(name));
  }
  return values;
}

export async function change(page: Page, name: string, value: string): Promise<void> {
  await button(page, `Edit ${name}`).click();
  await field(page, `Value of ${name}`).fill(value);
}

export async function add(page: Page, name: string, value: string): Promise<void> {
  await button(page, "Add a row").click();
  await page.getByLabel("Name of new secret").last().fill(name);
  await page.getByLabel("Value of new secret").last().fill(value);
}

export const upload = (page: Page, name: string, text: string | Buffer) =>
  page.locator("input[type=file]").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(text) });
