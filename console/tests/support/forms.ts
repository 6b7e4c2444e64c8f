// The fixture and helpers of the tests of generated forms.

import type { Page } from "@playwright/test";
import type { Cluster } from "./cluster";
import { test as base, expect } from "./test";

/** A test works in a namespace of its own, so that it leaves nothing behind. */
export const test = base.extend<{ namespace: string }>({
  namespace: async ({ cluster }, use) => {
    const namespace = `forms-${crypto.randomUUID().slice(0, 8)}`;
    await cluster.vault(`sys/namespaces/${namespace}`, {});
    await use(namespace);
    await cluster.vault(`sys/namespaces/${namespace}`, undefined, { method: "DELETE" });
  },
});

export const dialog = (page: Page) => page.getByRole("dialog").last();
export const control = (page: Page, label: string) => dialog(page).getByLabel(label, { exact: true });
export const click = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).click();
export const submit = (page: Page, name: string) => dialog(page).getByRole("button", { name, exact: true }).click();
export const toast = (page: Page, text: string) => expect(page.locator(".toasts")).toContainText(text);
export const read = async (cluster: Cluster, path: string) => (await cluster.vault(path)).data;
