// The secrets that offboarded people read and that are not rotated yet: the open items of their rotation checklists.
//
// A checklist searches the audit log, and adds an entry for each secret whose fields it compares. So a visit runs only a
// few, and the session remembers their counts.

import { ignoreStatus } from "../../api/errors";
import { runReport } from "../../api/reports";
import type { Caller } from "../../api/session";
import { EXPOSURE_KEY, forgetExposure, readRecord, ruledOut } from "../../api/storage";
import { loadItems, task } from "../../api/tasks";
import { plural } from "../../lib/format";
import { includesCapability, ownCapabilities } from "../access/scope";
import type { Offboarding } from "../people/OffboardPage";
import { type ExposureRow, toChecklist } from "../reports/checklist";

const [REPORTS_PER_VISIT, REPORTS_ON_REQUEST] = [3, 25];
/** How long a count is reused. Even a finished checklist can open again, after a rollback or a second offboarding. */
const VALID_MS = 15 * 60_000;

interface Count {
  toRotate: number;
  /** The open questions of their offboarding. Absent if only the exposure reports could be read. */
  questions?: number;
  /** Why there may be more to rotate. */
  unknown: string | undefined;
  checkedMs: number;
}

interface Person {
  id: string;
  name: string;
  certificate_principals?: string[];
}

export interface Exposure {
  /** The offboarded people whose checklists are known. */
  people: (Person & Count)[];
  /** Why these may not be all. */
  unknown: string | undefined;
}

/** With `isRequested`, it runs more checklists, also those whose counts are recent. */
export async function loadExposure(caller: Caller, isRequested: boolean, signal: AbortSignal): Promise<Exposure> {
  const { offboarded, canOffboard, unknown } = await listOffboarded(caller, signal);
  const stored = readRecord<Count>(EXPOSURE_KEY);
  const counts = new Map(offboarded.flatMap(({ id }) => (stored[id] ? [[id, stored[id]] as const] : [])));
  const checkedMs = ({ id }: Person) => counts.get(id)?.checkedMs ?? 0;
  const isOutdated = (person: Person) => Date.now() - checkedMs(person) > VALID_MS;
  const due = offboarded.filter((person) => isRequested || isOutdated(person));
  const limit = isRequested ? REPORTS_ON_REQUEST : REPORTS_PER_VISIT;
  for (const person of due.sort((a, b) => checkedMs(a) - checkedMs(b)).slice(0, limit)) {
    const count = (canOffboard && (await countOffboarding(person, signal))) || (await countReports(person, signal));
    counts.set(person.id, count);
    storeCounts(counts);
  }
  // This forgets those who were enabled again.
  storeCounts(counts);
  const people = offboarded.flatMap((person) => {
    const count = counts.get(person.id);
    return count ? [{ ...person, ...count }] : [];
  });
  const uncheckedCount = offboarded.filter(isOutdated).length;
  if (uncheckedCount > 0) {
    return {
      people,
      unknown: `${plural(uncheckedCount, "offboarded person has", "offboarded people have")} no recent check`,
    };
  }
  return { people, unknown: unknown ?? people.find((person) => person.unknown)?.unknown };
}

/** The dry run of an offboarding covers all their logins, and finds what else may be theirs. */
async function countOffboarding({ id }: Person, signal: AbortSignal): Promise<Count | undefined> {
  const request = { person: id, rule_out: ruledOut(id), dry_run: true };
  const report = await task<Offboarding>("people/offboard", "", request, signal).catch(ignoreStatus(403, 409));
  if (!report?.rotate) return undefined;
  const { rotate, open_questions = [], unknown } = report;
  return { toRotate: rotate.length, questions: open_questions.length, unknown: unknown[0], checkedMs: Date.now() };
}

/** An auditor may not run that, and gets a lower bound. */
async function countReports({ id, certificate_principals = [] }: Person, signal: AbortSignal): Promise<Count> {
  let rows: ExposureRow[] = [];
  for (const identity of [`entity:${id}`, ...certificate_principals]) {
    const report = await runReport<ExposureRow>("exposure?assess_writes=true", { selection: { identity } }, signal);
    rows = rows.concat(report.rows);
  }
  const read = toChecklist(rows).flatMap(({ path, mustRotate }) => (mustRotate ? [path] : []));
  const written = rows
    .filter(({ kind, action }) => kind === "change" && ["put", "create-version"].includes(action))
    // An older node gives a write no status.
    .filter(({ version, status, must_rotate }) => version !== null && (must_rotate || !status))
    .flatMap(({ current_path, path }) => current_path ?? path ?? []);
  const unknown = "Only a user who may offboard them can check whether they had other logins";
  return { toRotate: new Set([...read, ...written]).size, unknown, checkedMs: Date.now() };
}

async function listOffboarded(
  caller: Caller,
  signal: AbortSignal,
): Promise<{ offboarded: Person[]; canOffboard?: boolean; unknown?: string }> {
  // Asking first leaves no denial in the audit log.
  const path = "identity/entity/id/";
  const capabilities = await ownCapabilities(caller, "", [path, `${path}*`], signal);
  if (!includesCapability(capabilities.get(path), "list")) {
    return { offboarded: [], unknown: "You may not list people, so it is unknown who is offboarded" };
  }
  const { items: offboarded, unknown } = await loadItems<Person>("people/disabled", "", {}, Infinity, signal);
  const canOffboard = includesCapability(capabilities.get(`${path}*`), "update");
  return { offboarded, canOffboard, unknown: unknown[0] };
}

function storeCounts(counts: Map<string, Count>): void {
  if (counts.size === 0) forgetExposure();
  else localStorage.setItem(EXPOSURE_KEY, JSON.stringify(Object.fromEntries(counts)));
}
