// Writes CSV exactly as the CLI's `--format csv` does.

import { type AuditEntry, entryDetail, entryPath, identityChain, identityLabel } from "./entry";

export type CsvCell = string | number | null | undefined;

/** One row, with its line break. */
export function csvLine(cells: CsvCell[]): string {
  return `${cells.map((cell) => csvCell(String(cell ?? ""))).join(",")}\n`;
}

/**
 * Quotes a cell as in RFC 4180, and puts an apostrophe before anything that a spreadsheet would evaluate. Spreadsheets
 * in many locales split at semicolons, so a formula can also start after one.
 */
function csvCell(text: string): string {
  const cell = text
    .replace(/(^|;)([\p{White_Space}\p{Cf}"]*)(?=[=+\-@＝＋－＠])/gu, "$1$2'")
    .replace(/\p{Cc}/gu, "\ufffd");
  return /[,;"]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell;
}

export const ENTRY_HEADINGS = (
  "TIME PRINCIPAL IDENTITY AUTH_MOUNT ENTITY FROM DEVICE API ACTION PATH STORE SECRET VERSION OUTCOME TIMES DETAIL " +
  "NODE REQUEST_ID ID"
).split(" ");

export function entryCells(entry: AuditEntry): CsvCell[] {
  const chain = identityChain(entry.identity);
  return [
    new Date(entry.time_ms).toISOString(),
    entry.principal,
    identityLabel(entry.identity),
    // A child token has no auth mount of its own, so the first creator's is used.
    chain
      .map((link) => link.auth_mount)
      .filter(Boolean)
      .at(-1),
    chain.map((link) => link.entity_name ?? link.entity_id).find(Boolean),
    entry.remote,
    entry.device,
    entry.api,
    entry.action,
    entryPath(entry),
    entry.store,
    entry.secret,
    entry.version,
    entry.outcome,
    entry.attempts,
    entryDetail(entry),
    entry.node,
    entry.request_id,
    entry.id,
  ];
}
