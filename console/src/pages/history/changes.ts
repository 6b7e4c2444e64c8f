// Loads the changes that the filters select, a page at a time.

import { type HistoryChange, type HistoryPage, type HistoryQuery, listHistory } from "../../api/history";

/** A page can be empty although more follow. After this many, the user decides whether to continue. */
const REQUESTS_MAX = 20;

/** Joins the parts of a change that continues on a later page. */
export function mergeChanges(newer: readonly HistoryChange[], older: readonly HistoryChange[]): HistoryChange[] {
  const byId = new Map(newer.map((change) => [change.id, change]));
  for (const change of older) {
    const known = byId.get(change.id);
    const event_count = (known?.event_count ?? 0) + change.event_count;
    byId.set(change.id, { ...(known ?? change), event_count, events: [...(known?.events ?? []), ...change.events] });
  }
  return [...byId.values()];
}

/** Continues after `loaded` until it finds another change. With `query.change`, any further events suffice. */
export async function loadMore(query: HistoryQuery, loaded?: HistoryPage, signal?: AbortSignal): Promise<HistoryPage> {
  for (let [count, last] = [1, loaded]; ; count++) {
    const page = await listHistory({ ...query, after: last?.next ?? undefined }, signal);
    // Only the page with the unreadable events reports them.
    const unreadable: HistoryPage["gaps"] = last?.gaps.filter(({ cause }) => cause === "unreadable") ?? [];
    last = { ...page, changes: mergeChanges(last?.changes ?? [], page.changes), gaps: [...unreadable, ...page.gaps] };
    const hasFound = query.change ? page.changes.length > 0 : last.changes.length > (loaded?.changes.length ?? 0);
    if (hasFound || !page.next || count === REQUESTS_MAX) return last;
  }
}
