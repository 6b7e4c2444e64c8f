// Turns the reads of an exposure report, one row per version, into one item per secret.

export interface ExposureRow {
  kind: string;
  action: string;
  path: string | null;
  /** Set if the secret was renamed since. */
  current_path: string | null;
  version: number | null;
  status: string | null;
  must_rotate: boolean;
  count: number;
  last_ms: number;
  principal: string;
  detail: string | null;
}

export interface ChecklistItem {
  path: string;
  versions: number[];
  /** The most urgent status of those versions. */
  status: string;
  mustRotate: boolean;
  reads: number;
  lastMs: number;
}

const BY_URGENCY = ["active", "same-value", "unknown", "inactive", "recoverable", "destroyed"];

/** The secrets to rotate come first. */
export function toChecklist(rows: readonly ExposureRow[]): ChecklistItem[] {
  const items = new Map<string, ChecklistItem>();
  for (const row of rows.filter(({ kind }) => kind === "read")) {
    const [path, status] = [row.current_path ?? row.path ?? row.detail ?? "", row.status ?? "unknown"];
    const item = items.get(path) ?? { path, versions: [], status, mustRotate: false, reads: 0, lastMs: 0 };
    if (row.version !== null && !item.versions.includes(row.version)) item.versions.push(row.version);
    if (BY_URGENCY.indexOf(status) < BY_URGENCY.indexOf(item.status)) item.status = status;
    item.mustRotate ||= row.must_rotate;
    item.reads += row.count;
    item.lastMs = Math.max(item.lastMs, row.last_ms);
    items.set(path, item);
  }
  return [...items.values()].sort((a, b) => Number(b.mustRotate) - Number(a.mustRotate) || (a.path < b.path ? -1 : 1));
}
