// Adds up the pages of `audit/histogram`, and the entries of a live tail.

import type { AuditEntry, Coverage } from "./entry";

/** Beyond this number, a live tail merges neighboring buckets. */
const BUCKETS_MAX = 160;

export interface Bucket {
  total: number;
  denied: number;
  failed: number;
}

export interface Histogram {
  since_ms: number;
  bucket_ms: number;
  buckets: Bucket[];
  next: string | null;
  /** The counts after this time are complete. */
  complete_since_ms: number;
  coverage: Coverage;
}

export function addPage(histogram: Histogram | undefined, page: Histogram): Histogram {
  if (!histogram) return page;
  return { ...add(histogram, timed(page)), next: page.next, complete_since_ms: page.complete_since_ms };
}

/** Counts the entries that were logged after the first page. */
export function addEntries(histogram: Histogram, entries: AuditEntry[]): Histogram {
  const counts = entries
    .filter(({ time_ms }) => time_ms > histogram.coverage.until_ms)
    .map(({ time_ms, outcome }) => {
      const [denied, failed] = [outcome === "denied", outcome !== "denied" && outcome !== "done"];
      return [time_ms, { total: 1, denied: Number(denied), failed: Number(failed) }] as const;
    });
  return counts.length > 0 ? add(histogram, counts) : histogram;
}

function add(histogram: Histogram, counts: (readonly [timeMs: number, count: Bucket])[]): Histogram {
  const { since_ms } = histogram;
  const all = [...timed(histogram), ...counts];
  const spanMs = all.reduce((spanMs, [timeMs]) => Math.max(spanMs, timeMs - since_ms), 0);
  let { bucket_ms } = histogram;
  while (spanMs >= BUCKETS_MAX * bucket_ms) bucket_ms *= 2;
  const buckets = Array.from({ length: Math.floor(spanMs / bucket_ms) + 1 }, () => ({
    total: 0,
    denied: 0,
    failed: 0,
  }));
  for (const [timeMs, count] of all) {
    const bucket = buckets[Math.floor((timeMs - since_ms) / bucket_ms)];
    if (bucket) for (const field of ["total", "denied", "failed"] as const) bucket[field] += count[field];
  }
  return { ...histogram, bucket_ms, buckets };
}

/** Each bucket with its start. */
function timed({ since_ms, bucket_ms, buckets }: Histogram) {
  return buckets.map((bucket, index) => [since_ms + index * bucket_ms, bucket] as const);
}
