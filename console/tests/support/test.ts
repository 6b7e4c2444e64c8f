// The fixtures and helpers of the browser tests. Every test fails on an uncaught error or a CSP violation.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { type BrowserContext, test as base, expect, type Page } from "@playwright/test";
import type { AxeResults } from "axe-core";
import { Cluster, type ClusterOptions, type Json } from "./cluster";

export { expect };

const AXE_SOURCE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

interface TestFixtures {
  /** Starts a cluster for this test alone. */
  startCluster: (options: ClusterOptions) => Promise<Cluster>;
}

interface WorkerFixtures {
  /** Three nodes with the demo data, shared by all tests. A test uses its own names, and restarts what it kills. */
  cluster: Cluster;
}

export const test = base.extend<TestFixtures, WorkerFixtures>({
  cluster: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern.
    async ({}, use) => {
      const cluster = await Cluster.start({ nodes: 3, demo: true });
      await use(cluster);
      await cluster.stop();
    },
    { scope: "worker", timeout: 180_000 },
  ],
  // biome-ignore lint/correctness/noEmptyPattern: as above.
  startCluster: async ({}, use) => {
    const started: Cluster[] = [];
    await use(async (options) => {
      const cluster = await Cluster.start(options);
      started.push(cluster);
      return cluster;
    });
    await Promise.all(started.map((cluster) => cluster.stop()));
  },
  context: async ({ context }, use) => {
    const problems: string[] = [];
    context.on("weberror", (error) => problems.push(String(error.error().stack)));
    context.on("console", (message) => {
      if (/Content Security Policy|Trusted ?(Type|HTML|Script)/.test(message.text())) problems.push(message.text());
    });
    if (process.env.CONCLAVE_CONSOLE_DIR) await serveBundle(context, process.env.CONCLAVE_CONSOLE_DIR);
    await use(context);
    expect(problems).toEqual([]);
  },
});

/** Replaces the embedded console by the bundle in a directory, so that a change needs no Rust build. */
async function serveBundle(context: BrowserContext, directory: string): Promise<void> {
  await context.grantPermissions(["local-network-access"]);
  await context.route(/^https:\/\/[^/]+\/ui\//, async (route) => {
    if (route.request().method() !== "GET") return route.continue();
    const asset = join(directory, new URL(route.request().url()).pathname.slice("/ui/".length));
    if (asset.includes("/assets/") && existsSync(asset)) return route.fulfill({ path: asset });
    const response = await route.fetch();
    const { "content-encoding": _encoding, "content-length": _length, ...headers } = response.headers();
    if (!headers["content-type"]?.startsWith("text/html")) return route.fulfill({ response });
    return route.fulfill({ headers, body: readFileSync(join(directory, "index.html")) });
  });
}

/** A user of the demo data, `root`, or a token. */
export type User = "ada" | "grace" | "linus" | "root" | { token: string };

/** Opens a page of the console, such as `/audit`, and logs in through the form. */
export async function logIn(page: Page, cluster: Cluster, user: User, path = "/secrets"): Promise<void> {
  await page.goto(`${cluster.url}/ui${path}`);
  await submitLogin(page, cluster, user);
}

/** Chooses a method on the login page, whether or not the cluster lists it. */
export async function chooseMethod(page: Page, name: string): Promise<void> {
  await page.getByRole("radio", { name: "Token" }).waitFor();
  const method = page.getByRole("radio", { name });
  if ((await method.count()) === 0) await page.getByRole("button", { name: "Other methods" }).click();
  await method.check();
}

/** Logs in through the form that the page shows. */
export async function submitLogin(page: Page, cluster: Cluster, user: User): Promise<void> {
  if (user === "root" || typeof user === "object") {
    await page.getByRole("radio", { name: "Token" }).check();
    const { token } = user === "root" ? await cluster.createToken() : user;
    await page.getByRole("textbox", { name: "Token" }).fill(token);
  } else {
    await chooseMethod(page, "Password");
    await page.getByLabel("Username").fill(user);
    await page.getByRole("textbox", { name: "Password" }).fill("demo");
  }
  await page.getByRole("button", { name: "Log in" }).click();
  await expect(page.getByRole("navigation", { name: "Main" })).toBeVisible();
}

/** Waits until nothing on the page is loading. */
export async function settle(page: Page): Promise<void> {
  await expect(page.getByRole("heading", { level: 1, includeHidden: true })).toBeVisible();
  await expect(page.locator("[aria-busy=true], .spinner")).toHaveCount(0);
}

/** Expects no violation of axe-core's rules in the page as it is, and no horizontal scrolling. */
export async function expectAccessible(page: Page): Promise<void> {
  await settle(page);
  await page.evaluate(`globalThis.axe || (() => { ${AXE_SOURCE} })(); undefined`);
  // Preloading would fetch the style sheets in a way that the CSP forbids.
  const { violations }: AxeResults = await page.evaluate(() =>
    (globalThis as Json).axe.run({ preload: false, resultTypes: ["violations"] }),
  );
  const found = violations.flatMap(({ id, nodes }) =>
    nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
  );
  expect(found, page.url()).toEqual([]);
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth), page.url()).toBeLessThanOrEqual(
    0,
  );
}

/** Clicks a button of the dialog on top, and waits until that dialog has closed. */
export async function confirmDialog(page: Page, button: string): Promise<void> {
  const dialogs = page.getByRole("dialog");
  await dialogs.last().waitFor();
  const count = await dialogs.count();
  await dialogs.last().getByRole("button", { name: button, exact: true }).click();
  await expect.poll(() => dialogs.count()).toBeLessThan(count);
}

/** Chooses an item of a menu. */
export async function choose(page: Page, menu: string | RegExp, item: string): Promise<void> {
  await page.getByRole("button", { name: menu }).click();
  await page.getByRole("menu").getByText(item, { exact: true }).click();
}

/** Goes to a page of the console as a link does, without loading the document again. */
export async function visit(page: Page, path: string): Promise<void> {
  await page.evaluate(async (url) => {
    history.pushState(null, "", url);
    dispatchEvent(new PopStateEvent("popstate"));
    await new Promise(requestAnimationFrame);
  }, `/ui${path}`);
  await settle(page);
}
