// The console's tests run in the system's Chromium against real nodes. See docs/dev/console.md.

import { defineConfig } from "@playwright/test";

export default defineConfig({
  testDir: "tests",
  // The tests share one cluster, and some count its audit entries or kill its leader.
  workers: 1,
  timeout: 90_000,
  expect: { timeout: 15_000 },
  forbidOnly: true,
  reporter: "list",
  use: {
    viewport: { width: 1360, height: 860 },
    reducedMotion: "reduce",
    actionTimeout: 15_000,
    // A development cluster has its own CA.
    ignoreHTTPSErrors: true,
    permissions: ["clipboard-read", "clipboard-write"],
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: process.env.CONCLAVE_CHROMIUM ?? "/usr/bin/chromium",
      // The OIDC provider's login page links a web font. No test may leave this host.
      args: ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"],
    },
  },
  projects: [
    { name: "unit", testMatch: "unit/*.spec.ts" },
    { name: "browser", testMatch: "*.spec.ts", testIgnore: "unit/*" },
    // The browser tests that CI has time for: logins, security, and reading, editing and undoing secrets.
    { name: "core", testMatch: "{editors,login,secrets,security,undo}.spec.ts" },
    { name: "first-day", testMatch: "first-day/days.ts", timeout: 300_000 },
    { name: "screenshots", testMatch: "tools/screenshots.ts" },
    { name: "benchmark", testMatch: "tools/benchmark.ts", timeout: 1_800_000 },
  ],
});
