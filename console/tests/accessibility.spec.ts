// Runs axe-core on every page, in both themes and at both ends of the supported widths.

import { PAGES } from "./support/pages";
import { choose, expect, expectAccessible, logIn, test, visit } from "./support/test";

for (const [colorScheme, width] of [
  ["light", 1360],
  ["dark", 390],
] as const) {
  test(`every page is accessible in the ${colorScheme} theme at ${width} px`, async ({ page, cluster }) => {
    test.slow();
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 844 });
    await logIn(page, cluster, "ada");
    for (const path of [...PAGES, "/no-such-page"]) {
      await visit(page, path);
      await expectAccessible(page);
    }
  });
}

test("the chosen theme overrides the system's, and is remembered", async ({ page, cluster }) => {
  await logIn(page, cluster, "linus");
  await choose(page, /^Account/, "Dark theme");
  await page.reload();
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test("a short window scrolls the sections, and keeps the account in view", async ({ page, cluster }) => {
  await page.setViewportSize({ width: 1100, height: 480 });
  await logIn(page, cluster, "ada");
  await expect(page.getByRole("button", { name: /^Account/ })).toBeInViewport({ timeout: 2000 });
  const last = page.getByRole("navigation", { name: "Main" }).getByRole("link").last();
  await last.focus();
  await expect(last).toBeInViewport();
  await expectAccessible(page);
});
