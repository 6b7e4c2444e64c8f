// Adds up the pages of `audit/histogram`, and the entries of a live tail.

import type { AuditEntry, Coverage } from "./entry";

/** A live tail drops the oldest buckets beyond this number. */
const BUCKETS_MAX = 240;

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
  const counts = page.buckets.map((bucket, index) => [page.since_ms + index * page.bucket_ms, bucket] as const);
  return { ...add(histogram, counts), next: page.next, complete_since_ms: page.complete_since_ms };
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
  const { since_ms, bucket_ms } = histogram;
  const indexOf = (timeMs: number) => Math.floor((timeMs - since_ms) / bucket_ms);
  const end = counts.reduce((end, [timeMs]) => Math.max(end, indexOf(timeMs) + 1), histogram.buckets.length);
  const start = Math.max(0, end - BUCKETS_MAX);
  const buckets = Array.from({ length: end - start }, (_, index) => ({
    ...(histogram.buckets[start + index] ?? { total: 0, denied: 0, failed: 0 }),
  }));
  for (const [timeMs, count] of counts) {
    const bucket = buckets[indexOf(timeMs) - start];
    if (bucket) for (const field of ["total", "denied", "failed"] as const) bucket[field] += count[field];
  }
  return { ...histogram, since_ms: since_ms + start * bucket_ms, buckets };
}
