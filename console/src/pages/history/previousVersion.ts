// Finds the version to which a rollback returns, by the rule of `conclave secret rollback`.

import { hasStatus } from "../../api/errors";
import { type HistoryPage, type HistoryQuery, listHistory, type SecretEvent } from "../../api/history";
import type { SecretInfo, SecretRef } from "../../api/secrets";

/** As in the CLI. */
const PAGES_MAX = 200;

/** The secret's events, also under its former names and newest first, as far back as they decide the previous version. */
export async function loadEvents(ref: SecretRef, info: SecretInfo, signal: AbortSignal): Promise<SecretEvent[]> {
  const location = { namespace: ref.namespace, mount: ref.mount };
  const events: SecretEvent[] = [];
  let name = ref.name;
  let position: HistoryQuery | undefined = {};
  for (let count = 0; position && count < PAGES_MAX && !isSettled(info, events); count++) {
    let page: HistoryPage;
    try {
      page = await listHistory({ secrets: { location, name }, ...position }, signal);
    } catch (error) {
      // A denial, or a node without history.
      if (hasStatus(error, 403) || hasStatus(error, 404)) break;
      throw error;
    }
    position = page.next ? { ...position, after: page.next } : undefined;
    for (const change of page.changes) forgetImportedActivations(change.events.flatMap(({ secret }) => secret ?? []));
    const newestFirst = page.changes.flatMap((change) => change.events).sort((a, b) => b.time_ms - a.time_ms);
    for (const { secret, time_ms } of newestFirst) {
      // Other secrets have had the name too.
      if (secret?.name !== name || secret.id !== (events[0] ?? secret).id) continue;
      events.push(secret);
      // A name that the user may not read appears as the present one.
      const previousName = secret.action === "move" ? (secret.previous_name ?? ref.name) : name;
      if (previousName === name) continue;
      name = previousName;
      position = { until_ms: time_ms + 1 };
      break;
    }
  }
  return events;
}

/** Nothing older can change what is below a version that was activated when it was written. */
function isSettled(info: SecretInfo, events: readonly SecretEvent[]): boolean {
  const wasPutActive = ({ action, active_before, active_after }: SecretEvent) =>
    action === "put" && active_before !== info.active && active_after === info.active;
  return events.some(({ is_new }) => is_new) || (events.some(wasPutActive) && recordedVersion(info, events) !== null);
}

/** An import puts several versions in one change. Those that it stages may have been active at the source. */
function forgetImportedActivations(change: SecretEvent[]): void {
  const puts = change.filter(({ action }) => action === "put");
  if (puts.length < 2) return;
  for (const put of puts) {
    if (put.active_after === put.active_before) put.active_after = null;
    put.active_before = null;
    put.is_new = false;
  }
}

const readableVersions = ({ versions }: SecretInfo) =>
  versions.flatMap(({ version, state }) => (state === "enabled" ? version : []));

/** If history does not know, it is the readable version below the active one, unless there are several. */
export function previousVersion(info: SecretInfo, newestFirst: readonly SecretEvent[]): number | undefined {
  const recorded = recordedVersion(info, newestFirst);
  if (recorded !== null) return recorded;
  const older = readableVersions(info).filter((version) => version < (info.active ?? 0));
  return older.length === 1 ? older[0] : undefined;
}

/**
 * The last readable version that was active, and was not rolled back. Activations form a stack, and activating a version
 * that is already in it removes those above. It is `undefined` if there is none, and `null` if history does not know.
 */
function recordedVersion(info: SecretInfo, newestFirst: readonly SecretEvent[]): number | undefined | null {
  const readable = readableVersions(info);
  let [stack, current, isComplete] = [[] as number[], null as number | null, false];
  // The version that was left for an older one which history does not know. Returning to it rejects that guess.
  let guessedFrom: number | undefined;
  for (const { is_new, active_before, active_after } of newestFirst.toReversed()) {
    if (is_new || active_before !== current) [stack, isComplete] = [active_before ? [active_before] : [], is_new];
    current = active_after;
    if (current === null) continue;
    if (stack.includes(current)) stack = stack.slice(0, stack.indexOf(current));
    // It is probably in the part of the stack that history lacks.
    else if (!isComplete && current < (stack[0] ?? 0)) [guessedFrom, stack] = [stack.at(-1), []];
    else if (!isComplete && stack.length === 1 && current === guessedFrom) stack = [];
    stack.push(current);
  }
  const known = stack.slice(0, -1).findLast((version) => readable.includes(version));
  return current === info.active && (known || isComplete) ? known : null;
}
