/** The number of concurrent requests, well below a node's limit per caller. */
const CONCURRENCY = 4;

/** Maps in order. After a failure, it starts no further calls. */
export async function mapConcurrently<T, R>(items: readonly T[], map: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (let start = 0; start < items.length; start += CONCURRENCY) {
    results.push(...(await Promise.all(items.slice(start, start + CONCURRENCY).map(map))));
  }
  return results;
}
