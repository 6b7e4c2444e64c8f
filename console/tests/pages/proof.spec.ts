// The console's verifier, run without a browser against the entries of a real cluster.

import type { AuditEntry } from "../../src/pages/audit/entry";
import { type ProvenRecord, parseKeys, verifyEntry } from "../../src/pages/audit/proof";
import { expect, test } from "../support/test";

test("the proof of every real entry verifies, and none does once it is altered", async ({ cluster }) => {
  const entries: AuditEntry[] = (await cluster.native("audit/search", { limit: 300 })).records;
  const { key, nodes } = await cluster.native("audit/key");
  const keys = parseKeys([key, ...nodes].join("\n"));
  const { checkpoint, size } = await cluster.native("audit/checkpoint", {});
  const records: ProvenRecord[] = (
    await cluster.native("audit/export/entries", { size, ids: entries.map(({ id }) => id) })
  ).records;
  expect(records).toHaveLength(entries.length);
  const failure = async (...parameters: Parameters<typeof verifyEntry>) =>
    (await verifyEntry(...parameters)).find(({ isPassed }) => !isPassed)?.detail;
  for (const [index, entry] of entries.entries()) {
    expect(
      await failure(entry, records[index] as ProvenRecord, checkpoint, keys),
      JSON.stringify(entry),
    ).toBeUndefined();
  }

  const index = entries.findIndex(({ secret, version }) => secret && version);
  const [real, record, other] = [entries[index], records[index], records[index + 1]] as [
    AuditEntry,
    ProvenRecord,
    ProvenRecord,
  ];
  const signatures = checkpoint.split("\n").filter((line: string) => line.includes("/node-"));
  const withOneSigner = `${checkpoint.split("\n\n")[0]}\n\n${`${signatures[0]}\n`.repeat(3)}`;
  expect(await failure(real, record, checkpoint.replace("first 0", "first 1"), keys)).toContain(
    "does not match the key",
  );
  expect(await failure(real, record, withOneSigner, keys)).toContain("not a majority");
  for (const change of [{ leaf: record.leaf + 1 }, { proof: record.proof.slice(1) }, { preimage: other.preimage }]) {
    expect(await failure(real, { ...record, ...change }, checkpoint, keys)).toContain("root hash");
  }
  expect(await failure(real, { ...record, opening: other.opening }, checkpoint, keys)).toContain(
    "differs from what was logged",
  );
  expect(await failure(real, { ...record, opening: undefined }, checkpoint, keys)).toContain("no caller");
  for (const change of [
    { id: "1-0-0" },
    { time_ms: 1 },
    { outcome: "denied" },
    { version: 99 },
    { attempts: 2 },
    { secret: "other" },
    { store: "other" },
  ]) {
    expect(await failure({ ...real, ...change }, record, checkpoint, keys)).toContain("shown here");
  }
});
