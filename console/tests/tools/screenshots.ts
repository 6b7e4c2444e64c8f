// Takes the screenshots of the README from the demo data: `npm run screenshots`.

import { join } from "node:path";
import { REPOSITORY } from "../support/cluster";
import { expect, logIn, settle, test, visit } from "../support/test";

test.use({ viewport: { width: 1280, height: 760 }, deviceScaleFactor: 1.5 });

test("screenshots", async ({ page, cluster }) => {
  const save = (name: string) => page.screenshot({ path: join(REPOSITORY, `docs/images/console-${name}.png`) });
  await logIn(page, cluster, "ada", "/secrets/secret/prod/checkout/database");
  await page.getByRole("button", { name: "Reveal" }).click();
  await expect(page.getByRole("button", { name: "Hide" })).toBeVisible();
  await page.mouse.move(0, 0);
  await save("secret");

  await page.emulateMedia({ colorScheme: "dark" });
  await visit(page, "/audit");
  await settle(page);
  await save("audit");
});
