// Finds the version to which a rollback returns, by the rule of `conclave secret rollback`.

import { listHistory, type SecretEvent } from "../../api/history";
import type { SecretInfo, SecretRef } from "../../api/secrets";

/** The secret's recent events, newest first. */
export async function loadEvents({ namespace, mount, name }: SecretRef, signal: AbortSignal): Promise<SecretEvent[]> {
  const page = await listHistory({ secrets: { location: { namespace, mount }, name }, limit: 200 }, signal);
  for (const change of page.changes) forgetImportedActivations(change.events.flatMap(({ secret }) => secret ?? []));
  const events = page.changes.flatMap((change) => change.events).sort((left, right) => right.time_ms - left.time_ms);
  const named = events.flatMap(({ secret }) => (secret?.name === name ? secret : []));
  // Other secrets have had the name too.
  return named.filter(({ id }) => id === named[0]?.id);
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

/**
 * The last readable version that was active, and was not rolled back. Activations form a stack, and activating a version
 * that is already in it removes those above. Where history does not know, it is the highest readable one below the active.
 */
export function previousVersion(
  { active, versions }: SecretInfo,
  newestFirst: readonly SecretEvent[],
): number | undefined {
  const readable = versions.flatMap(({ version, state }) => (state === "enabled" ? version : []));
  let [stack, current, isComplete] = [[] as number[], null as number | null, false];
  for (const { is_new, active_before, active_after } of newestFirst.toReversed()) {
    if (is_new || active_before !== current) [stack, isComplete] = [active_before ? [active_before] : [], is_new];
    current = active_after;
    if (current === null) continue;
    if (stack.includes(current)) stack = stack.slice(0, stack.indexOf(current));
    // It is probably in the part of the stack that history lacks.
    else if (!isComplete && current < (stack[0] ?? 0)) stack = [];
    stack.push(current);
  }
  const known = stack.slice(0, -1).findLast((version) => readable.includes(version));
  if (current === active && (known || isComplete)) return known;
  return readable.findLast((version) => version < (active ?? 0));
}
