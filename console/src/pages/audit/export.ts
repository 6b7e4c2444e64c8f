// Builds the files of `conclave audit list --format csv` and `conclave audit export` in the browser's memory.

import { native } from "../../api/client";
import { formatNumber } from "../../lib/format";
import { csvLine, ENTRY_HEADINGS, entryCells } from "./csv";
import { type Coverage, type Gap, leafAction, mergeCoverage, otherGaps } from "./entry";
import type { SearchPage } from "./feed";
import type { Selection } from "./filters";
import { type ProvenRecord, readCheckpoint, stateTimeMs } from "./proof";

const FILE_BYTES_MAX = 256 * 1024 * 1024;
const PAGE_ENTRIES = 1000;

export interface SignedCheckpoint {
  checkpoint: string;
  size: number;
  unsigned_by: string[];
}

export interface RecordPage {
  records: ProvenRecord[];
  next?: string | null;
  pruned?: string;
}

interface ExportPlan {
  checkpoint: SignedCheckpoint;
  secrets: { secret: string; store: string | null; place_proof: string[]; receipts: string[] }[];
  notices: string[];
  gaps?: Gap[];
}

/** Whether a filter is on the encrypted part of entries, so that a bundle cannot be proven complete. */
export const isPartial = ({ identity, principal, auth_mount, api }: Selection): boolean =>
  Boolean(identity || principal || auth_mount || api);

/** Whether a gap says that the cluster's time is still ahead. That of a correction has an end. */
const isUncorrected = ({ kind, until_ms }: Gap): boolean => kind === "misdated" && until_ms === undefined;

/** One export. It fails instead of producing a truncated file. */
export class AuditExport {
  readonly parts: Blob[] = [];
  entryCount = 0;
  /** What the file covers, if it was built from a search. */
  coverage: Coverage | undefined;
  /** For a bundle: up to when entries of the period were pruned. */
  prunedUntilMs: number | undefined;
  /** For a bundle that is not built from a search: what it cannot know, other than pruning. */
  gaps: Gap[] = [];
  readonly notices: string[] = [];
  #selection: Selection;
  readonly #signal: AbortSignal;
  readonly #onProgress: (entryCount: number) => void;
  #bytes = 0;

  constructor(selection: Selection, signal: AbortSignal, onProgress: (entryCount: number) => void) {
    this.#selection = selection;
    this.#signal = signal;
    this.#onProgress = onProgress;
  }

  async writeCsv(): Promise<void> {
    this.#write(csvLine(ENTRY_HEADINGS));
    for await (const entries of this.#search(this.#selection, true)) {
      this.#write(entries.map((entry) => csvLine(entryCells(entry))).join(""), entries.length);
    }
  }

  async writeBundle(): Promise<void> {
    await this.#extendPeriod();
    const { secret, mount, namespace } = this.#selection;
    if (!isPartial(this.#selection) && (secret || mount || namespace)) return this.#writeSecrets();
    const signed = await this.#post<SignedCheckpoint>("audit/checkpoint", {});
    if (isPartial(this.#selection)) return this.#writePartial(signed);
    const header = this.#header(signed);
    const { coverage } = await this.#post<SearchPage>("audit/search", { selection: this.#selection, limit: 1 });
    this.gaps = otherGaps(coverage);
    return this.#writeComplete(signed, header);
  }

  /** Removes the period's end if entries of it may be dated later, which a bundle could not show to a verifier. */
  async #extendPeriod(): Promise<void> {
    const { until_ms, ...withoutEnd } = this.#selection;
    if (until_ms === undefined) return;
    const selection = { since_ms: withoutEnd.since_ms, until_ms };
    const { coverage } = await this.#post<SearchPage>("audit/search", { selection, limit: 1 });
    if (!otherGaps(coverage).some(isUncorrected)) return;
    this.#selection = withoutEnd;
    this.notices.push(
      "The cluster's time is ahead of its hosts' clocks, so the bundle continues past the period to include the entries that are dated late.",
    );
  }

  /** One bundle per secret, under one checkpoint. */
  async #writeSecrets(): Promise<void> {
    const { actions: _actions, outcome, secret = "*", ...others } = this.#selection;
    const plan = await this.#post<ExportPlan>("audit/export/plan?state_time_receipts=true", {
      selections: [{ ...others, secret }],
    });
    const { gaps = [] } = plan;
    // The plan does not know the outcome.
    const hiddenOutcomes: Partial<Record<string, string>> = { aggregated: "denied", window: "done" };
    this.gaps = gaps.filter(({ kind }) => !outcome || outcome === (hiddenOutcomes[kind] ?? outcome));
    if (plan.secrets.length === 0) {
      const reasons = this.gaps.map(({ text }) => `; but ${text}`).join("");
      throw new Error(`no audit entry of the period names a secret that matches the filters${reasons}`);
    }
    this.notices.push(...plan.notices.filter((notice) => gaps.every(({ text }) => text !== notice)));
    if (!this.#selection.secret) this.notices.push("Entries about a whole mount, such as listings, are not exported.");
    const header = this.#header(plan.checkpoint);
    const ids = plan.secrets.flatMap((planned) => planned.receipts);
    const receipts: ProvenRecord[] = [];
    for (let start = 0; start < ids.length; start += PAGE_ENTRIES) {
      receipts.push(...(await this.#prove(plan.checkpoint, ids.slice(start, start + PAGE_ENTRIES))));
    }
    if (receipts.length < ids.length) throw new Error("audit entries were pruned during the export; try again");
    for (const { secret, store, place_proof, receipts: own } of plan.secrets) {
      const scope = {
        ...header.scope,
        store: store ?? undefined,
        receipts: own.length > 0 ? receipts.splice(0, own.length) : undefined,
      };
      await this.#writeComplete(plan.checkpoint, { ...header, secret, place_proof, scope });
    }
  }

  async #writeComplete({ size }: SignedCheckpoint, header: BundleHeader): Promise<void> {
    // The route takes the start as a state time, and the end as a date.
    const { until_ms } = this.#selection;
    const { secret, since_ms, scope } = header;
    const { actions, outcome } = scope;
    // In a secret's bundle, one entry stays opened even if it is not selected: it shows which secret this is.
    let needsName = secret !== undefined;
    let [cursor, count, lastLeaf]: [string | undefined, number, number | undefined] = [undefined, 0, undefined];
    do {
      const request = { size, secret, since_ms, until_ms, cursor };
      const page: RecordPage = scope.store
        ? await this.#post("audit/export/secret", { store: scope.store, page: request })
        : await this.#post("audit/export", request);
      if (cursor === undefined) this.#writeJson([{ ...header, pruned: page.pruned }]);
      for (const record of page.records) {
        if (!secret && lastLeaf !== undefined && record.leaf !== lastLeaf + 1) {
          throw new Error("audit entries were pruned during the export; try again");
        }
        lastLeaf = record.leaf;
        const isSelected = (actions?.includes(record.action) ?? true) && (outcome ?? record.outcome) === record.outcome;
        if (!isSelected && !needsName) delete record.opening;
        needsName &&= !record.opening;
      }
      this.#writeJson(page.records, page.records.length);
      count += page.records.length;
      cursor = page.next ?? undefined;
    } while (cursor);
    this.#writeJson([{ records: count }]);
  }

  async #writePartial(signed: SignedCheckpoint): Promise<void> {
    const header = this.#header(signed);
    this.#writeJson([{ ...header, scope: { ...header.scope, partial: JSON.stringify(this.#selection) } }]);
    // The search stops at the checkpoint, because the export's own entries may match too.
    const { timeMs } = readCheckpoint(signed.checkpoint);
    const until_ms = Math.min(this.#selection.until_ms ?? Number.POSITIVE_INFINITY, timeMs + 1);
    let omitted = 0;
    for await (const entries of this.#search({ ...this.#selection, until_ms }, false)) {
      const records =
        entries.length > 0
          ? await this.#prove(
              signed,
              entries.map(({ id }) => id),
            )
          : [];
      this.#writeJson(records, records.length);
      const isEarlier = ({ time_ms }: { time_ms: number }) => time_ms < timeMs;
      omitted += entries.filter(isEarlier).length - records.filter(isEarlier).length;
    }
    this.#writeJson([{ records: this.entryCount }]);
    // Without an end, the search stops at the checkpoint, and no entry in that is dated later.
    const gap = this.coverage?.gaps?.find(isUncorrected);
    if (this.coverage && gap && this.#selection.until_ms === undefined) {
      this.coverage.gaps = this.coverage.gaps?.filter(({ text }) => text !== gap.text);
      this.coverage.notices = this.coverage.notices.filter((notice) => notice !== gap.text);
    }
    if (omitted > 0)
      this.notices.push(`${formatNumber(omitted)} matching entries are left out: the log has no proofs for them.`);
  }

  #header({ checkpoint, unsigned_by }: SignedCheckpoint): BundleHeader {
    const { since_ms, until_ms, actions, outcome } = this.#selection;
    const { prunedUntilMs, timeMs } = readCheckpoint(checkpoint);
    const startMs = stateTimeMs(checkpoint, since_ms ?? 0);
    if (startMs > timeMs) throw new Error("the period starts in the future");
    if (prunedUntilMs > 0 && prunedUntilMs >= startMs) this.prunedUntilMs = prunedUntilMs;
    if (unsigned_by.length > 0) this.notices.push(`The checkpoint is not signed by ${unsigned_by.join(", ")}.`);
    const scope = { actions: actions && [...new Set(actions.map(leafAction))], outcome };
    // Verifiers compare the header's period with the entries' state times.
    const period = { since_ms: since_ms && startMs, until_ms: until_ms && stateTimeMs(checkpoint, until_ms) };
    return { conclave_audit_bundle: 1, checkpoint, ...period, scope };
  }

  async *#search(selection: Selection, newest_first: boolean) {
    let cursor: string | undefined;
    do {
      const page: SearchPage = await this.#post("audit/search", {
        selection,
        newest_first,
        limit: PAGE_ENTRIES,
        cursor,
      });
      this.coverage = mergeCoverage(this.coverage, page.coverage);
      yield page.records;
      cursor = page.next ?? undefined;
    } while (cursor);
  }

  async #prove({ size }: SignedCheckpoint, ids: string[]): Promise<ProvenRecord[]> {
    return (await this.#post<RecordPage>("audit/export/entries", { size, ids })).records;
  }

  #post<T>(route: string, body: object): Promise<T> {
    return native<T>(route, { body, signal: this.#signal });
  }

  #writeJson(values: object[], entryCount = 0): void {
    this.#write(values.map((value) => `${JSON.stringify(value)}\n`).join(""), entryCount);
  }

  #write(text: string, entryCount = 0): void {
    const part = new Blob([text]);
    this.#bytes += part.size;
    if (this.#bytes > FILE_BYTES_MAX)
      throw new Error("the file would exceed 256 MiB; narrow the filters, or use the CLI");
    this.parts.push(part);
    this.entryCount += entryCount;
    this.#onProgress(this.entryCount);
  }
}

interface BundleHeader {
  conclave_audit_bundle: 1;
  checkpoint: string;
  secret?: string;
  since_ms?: number;
  until_ms?: number;
  place_proof?: string[];
  scope: { store?: string; actions?: string[]; outcome?: string; receipts?: ProvenRecord[] };
}
