// The entries of one audit search, newest first: its pages, its histogram and its live tail.

import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { native } from "../../api/client";
import { loadMounts, mountPath, mounts } from "../../api/mounts";
import { followEvents, type StreamState } from "../../api/streams";
import { toError } from "../../lib/hooks";
import { Observable, useObservable } from "../../lib/observable";
import { type AuditEntry, type Coverage, mergeCoverage, mergeNewestFirst } from "./entry";
import { type Selection, toStreamQuery } from "./filters";
import { addEntries, addPage, type Histogram } from "./histogram";

const PAGE_ENTRIES = 200;
/** A page can be empty and still have a successor. Each is audited, so only this many are requested unasked. */
const PAGES_PER_LOAD_MAX = 8;
const HISTOGRAM_BUCKETS = 96;
const HISTOGRAM_PERIOD_MIN_MS = 90_000;
/** A live tail drops the oldest entries beyond this number. */
export const LIVE_ENTRIES_MAX = 5000;
const FLUSH_INTERVAL_MS = 200;

export interface SearchPage {
  records: AuditEntry[];
  next: string | null;
  coverage: Coverage;
}

export interface FeedState {
  /** `undefined` until the first page arrives. */
  entries?: AuditEntry[];
  /** The cursor of the next page of older entries. */
  next?: string | null;
  coverage?: Coverage;
  error?: Error | undefined;
  isLoading?: boolean;
  histogram?: Histogram;
  histogramError?: Error | undefined;
  isCounting?: boolean;
  stream?: StreamState;
  /** The number of new entries that are held back while the user reads older ones. */
  heldCount?: number;
  /** Whether the live tail dropped old entries. */
  isTrimmed?: boolean;
  /** Whether entries were pruned before the live tail could resume. */
  hasGap?: boolean;
}

interface FeedOptions {
  isLive?: boolean;
  hasHistogram?: boolean;
  /** While this returns true, new entries are not added, so that the rows do not move. */
  isHeld?: () => boolean;
}

export class AuditFeed {
  readonly state = new Observable<FeedState>({ isLoading: true });
  readonly #options: FeedOptions;
  readonly #controller = new AbortController();
  #selection: Selection = {};
  /** The selection of the histogram. */
  #counted: Selection = {};
  /** Entries of the live tail that are not listed yet, and those that are not in the histogram yet. */
  #unlisted: AuditEntry[] = [];
  #uncounted: AuditEntry[] = [];
  readonly #unknownMounts = new Set<string>();
  #flushTimer: number | undefined;

  constructor(options: FeedOptions) {
    this.#options = options;
  }

  start(select: () => Selection): void {
    try {
      this.#selection = select();
    } catch (error) {
      this.#update({ error: toError(error), isLoading: false });
      return;
    }
    if (this.#options.isLive) this.#follow();
    else this.#search();
  }

  stop(): void {
    this.#controller.abort();
    clearTimeout(this.#flushTimer);
  }

  loadOlder = (): void => {
    const { isLoading, next } = this.state.value;
    if (!isLoading && next) void this.#loadPages();
  };

  countOlder = (): void => {
    if (!this.state.value.isCounting) void this.#countPages();
  };

  #update(changes: FeedState): void {
    if (!this.#controller.signal.aborted) this.state.set({ ...this.state.value, ...changes });
  }

  #search(): void {
    this.#update({ isCounting: this.#options.hasHistogram });
    void this.#loadPages();
  }

  async #loadPages(): Promise<void> {
    this.#update({ isLoading: true, error: undefined });
    try {
      for (let pages = 0, found = 0; pages < PAGES_PER_LOAD_MAX && found < PAGE_ENTRIES / 4; pages++) {
        const cursor = this.state.value.next ?? undefined;
        const body = { selection: this.#selection, newest_first: true, limit: PAGE_ENTRIES, cursor };
        const page = await native<SearchPage>("audit/search", { body, signal: this.#controller.signal });
        const { entries = [], coverage, isTrimmed } = this.state.value;
        // The page would follow entries that the live tail has dropped since.
        if (isTrimmed) break;
        this.#update({
          entries: this.#options.isLive ? mergeNewestFirst(entries, page.records) : entries.concat(page.records),
          next: page.next,
          coverage: mergeCoverage(coverage, page.coverage),
        });
        if (!coverage && this.#options.hasHistogram) this.#startCounting(page.coverage);
        found += page.records.length;
        if (!page.next) break;
      }
      this.#update({ isLoading: false });
    } catch (error) {
      this.#update({
        isLoading: false,
        error: toError(error),
        ...(!this.state.value.entries && { isCounting: false }),
      });
    }
  }

  /** The histogram leaves out the time before the log begins, so that a new cluster's entries are not all in one bar. */
  #startCounting({ since_ms, until_ms }: Coverage): void {
    const startMs = Math.max(this.#selection.since_ms ?? 0, Math.min(since_ms, until_ms - HISTOGRAM_PERIOD_MIN_MS));
    this.#counted = { ...this.#selection, since_ms: startMs };
    void this.#countPages();
  }

  async #countPages(): Promise<void> {
    this.#update({ isCounting: true, histogramError: undefined });
    try {
      for (let pages = 0; pages < PAGES_PER_LOAD_MAX; pages++) {
        const cursor = this.state.value.histogram?.next ?? undefined;
        const body = { selection: this.#counted, buckets: HISTOGRAM_BUCKETS, cursor };
        const page = await native<Histogram>("audit/histogram", { body, signal: this.#controller.signal });
        this.#update({ histogram: addPage(this.state.value.histogram, page) });
        if (!page.next) break;
      }
      this.#update({ isCounting: false });
    } catch (error) {
      this.#update({ isCounting: false, histogramError: toError(error) });
    }
  }

  /** Searches only once the stream is open, so that each entry is in the search, the stream or both. */
  #follow(): void {
    let hasSearched = false;
    this.#update({ stream: { kind: "connecting" } });
    void followEvents<{ type: string; data: AuditEntry }>(`audit/stream?${toStreamQuery(this.#selection)}`, {
      signal: this.#controller.signal,
      onEvent: ({ type, data }) => {
        if (type === "dev.conclave.stream.pruned") this.#update({ hasGap: true });
        if (!type.startsWith("dev.conclave.audit.")) return;
        this.#unlisted.push(this.#withPath(data));
        this.#uncounted.push(data);
        this.#flushTimer ??= setTimeout(() => this.#flush(), FLUSH_INTERVAL_MS);
      },
      onState: (stream) => {
        this.#update({ stream });
        if (hasSearched || stream.kind === "reconnecting") return;
        hasSearched = true;
        this.#search();
      },
    });
  }

  /** A streamed entry names its mount only by accessor. A mount that is new gets a path from its second entry on. */
  #withPath(entry: AuditEntry): AuditEntry {
    const accessor = entry.store?.split("/").at(-1);
    if (!accessor) return entry;
    const mount = mounts.value.find((known) => known.accessor === accessor);
    if (mount) return { ...entry, path: mountPath(mount) + (entry.secret ?? "") };
    if (!this.#unknownMounts.has(accessor)) loadMounts(this.#controller.signal).catch(() => undefined);
    this.#unknownMounts.add(accessor);
    return entry;
  }

  #flush(): void {
    const { entries, histogram, isCounting } = this.state.value;
    const changes: FeedState = {};
    if (histogram) changes.histogram = addEntries(histogram, this.#uncounted);
    if (histogram || !isCounting) this.#uncounted = [];
    // One more than the limit is kept, so that dropping entries here also trims the list.
    this.#unlisted = this.#unlisted.slice(-LIVE_ENTRIES_MAX - 1);
    if (entries && !this.#options.isHeld?.()) {
      const merged = mergeNewestFirst(this.#unlisted.splice(0), entries);
      changes.entries = merged.slice(0, LIVE_ENTRIES_MAX);
      if (merged.length > LIVE_ENTRIES_MAX) Object.assign(changes, { isTrimmed: true, next: null });
    }
    this.#update({ ...changes, heldCount: entries ? this.#unlisted.length : 0 });
    const isPending = this.#unlisted.length + this.#uncounted.length > 0;
    this.#flushTimer = isPending ? setTimeout(() => this.#flush(), FLUSH_INTERVAL_MS) : undefined;
  }
}

/** Runs a search, and starts again when `keys` change. `select` may throw if a filter is invalid. */
export function useAuditFeed(select: () => Selection, keys: readonly unknown[], options: FeedOptions = {}) {
  const [attempt, setAttempt] = useState(0);
  const feed = useMemo(() => new AuditFeed(options), [JSON.stringify(keys), options.isLive, attempt]);
  useLayoutEffect(() => {
    feed.start(select);
    return () => feed.stop();
  }, [feed]);
  const reload = () => setAttempt(attempt + 1);
  return { ...useObservable(feed.state), loadOlder: feed.loadOlder, countOlder: feed.countOlder, reload };
}

export type Feed = ReturnType<typeof useAuditFeed>;
