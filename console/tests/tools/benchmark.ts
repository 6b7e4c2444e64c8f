// Measures the console on one node with 100,000 secrets and a million audit entries: `npm run benchmark`.

import type { Page } from "@playwright/test";
import type { Cluster } from "../support/cluster";
import { expect, logIn, settle, test, visit } from "../support/test";

const AUDIT_ENTRIES = 1_000_000;
const SERVICES = ["accounts", "billing", "catalog", "checkout", "gateway"];
const STAGES = ["production", "staging"];
const SECRETS_PER_DIRECTORY = 10_000;
const LOADS = 10;
const SCROLL_FRAMES = 300;

test("benchmark", async ({ page, startCluster }) => {
  const cluster = await startCluster({ nodes: 1 });
  await fill(cluster);
  // Policies are evaluated for every name, which a root token would skip.
  const policy = `path "secret/*" { capabilities = ["read", "list"] }
    path "sys/conclave/audit" { capabilities = ["read"] }`;
  await logIn(page, cluster, await cluster.createToken(policy));
  await settle(page);

  for (const path of ["/secrets", "/audit"]) {
    const loads = [];
    for (let round = 0; round < LOADS; round++) loads.push(await load(page, `${cluster.url}/ui${path}`));
    report(
      `${path}: first contentful paint`,
      loads.map(({ paintMs }) => paintMs),
    );
    report(
      `${path}: first rows`,
      loads.map(({ rowsMs }) => rowsMs),
    );
  }

  await visit(page, "/secrets");
  const searches = [];
  for (const query of ["checkout 4711", "prod bil 99", "stgcat123"]) {
    for (let length = 1; length <= query.length; length++) {
      if (query[length - 1] !== " ") searches.push(await search(page, query.slice(0, length)));
    }
  }
  report("search: from a keystroke to its results", searches);

  for (const path of ["/secrets/secret/production/checkout/", "/audit"]) {
    await visit(page, path);
    report(`${path}: time between frames while scrolling`, await scroll(page));
  }
});

async function fill(cluster: Cluster): Promise<void> {
  const bench = (directory: string, options: string) =>
    cluster.shell(
      `conclave bench get --warm-up 0s --secrets ${SECRETS_PER_DIRECTORY} --prefix ${directory}/key- ${options}`,
    );
  for (const stage of STAGES) {
    for (const service of SERVICES) await bench(`${stage}/${service}`, "--duration 1s");
  }
  while ((await cluster.native("status")).audit_records < AUDIT_ENTRIES) {
    await bench("production/checkout", "--filled --duration 15s");
  }
}

/** Loads a page with an empty cache. */
async function load(page: Page, url: string): Promise<{ paintMs: number; rowsMs: number }> {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Network.clearBrowserCache");
  await page.goto(url, { waitUntil: "commit" });
  const rowsMs = await (
    await page.waitForFunction(() => document.querySelector("tbody a, tbody .medium, tbody time") && performance.now())
  ).jsonValue();
  await settle(page);
  const paintMs = await page.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
  expect(paintMs).toBeDefined();
  return { paintMs: Number(paintMs), rowsMs: Number(rowsMs) };
}

/** The time from an input event to the frame that shows its results. */
function search(page: Page, query: string): Promise<number> {
  return page.getByRole("searchbox").evaluate(async (input: HTMLInputElement, query) => {
    const startMs = performance.now();
    input.value = query;
    input.dispatchEvent(new InputEvent("input"));
    do await new Promise(requestAnimationFrame);
    while (document.querySelector(".search-input .spinner"));
    if (!document.querySelector("table[aria-label=Matches]")) throw new Error(`nothing matches ${query}`);
    return performance.now() - startMs;
  }, query);
}

/** Scrolls by two rows per frame, and returns the time between frames. */
function scroll(page: Page): Promise<number[]> {
  return page.evaluate(async (count) => {
    const times = [await new Promise(requestAnimationFrame)];
    while (times.length <= count) {
      scrollBy(0, 80);
      times.push(await new Promise(requestAnimationFrame));
    }
    return times.slice(1).map((time, index) => time - (times[index] ?? 0));
  }, SCROLL_FRAMES);
}

function report(name: string, samplesMs: number[]): void {
  const sorted = samplesMs.toSorted((left, right) => left - right);
  const at = (fraction: number) => sorted[Math.ceil(fraction * sorted.length) - 1]?.toFixed(0);
  console.log(`${name}: median ${at(0.5)} ms, p95 ${at(0.95)} ms, maximum ${at(1)} ms (${sorted.length} samples)`);
}
