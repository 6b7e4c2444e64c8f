// What the end of a session means for the user: a warning before it, and unsaved work that only they get back.

import { type Caller, checkSession, loginState, sessionTimes } from "../api/session";
import { showToast, toast } from "../components";
import { formatTime } from "../lib/format";
import { startTimer } from "../lib/timer";
import { discardKeptWork, hasUnsavedWork, keepOpenWork, keptWork } from "../lib/unsaved";

/** The warning comes this long before the end, or in the last quarter of a shorter session. */
const WARNING_MS = 120_000;
/** The least time between two checks of a session that is about to end. */
const CHECK_DELAY_MIN_MS = 500;

export function keepWorkAcrossLogins(): void {
  let owner: string | undefined;
  loginState.subscribe(() => {
    const state = loginState.value;
    if (state.kind !== "active") return keepOpenWork();
    // A draft can contain a value that another user may not read.
    if (owner !== ownerOf(state.caller) && keptWork.value.size > 0) {
      discardKeptWork();
      toast("The unsaved changes belonged to another user, and were discarded.", "warning");
    }
    owner = ownerOf(state.caller);
  });
}

/** What two logins of one user have in common. A token without an entity has only its origin and its policies. */
function ownerOf({ identity, token }: Caller): string {
  if (identity?.entity_id) return identity.entity_id;
  const policies = token?.policies.toSorted() ?? ["root"];
  return JSON.stringify([token?.namespace ?? "", policies, identity?.auth_accessor, identity?.user, identity?.role]);
}

export function warnBeforeSessionEnds(): void {
  let end: { expiresMs: number; leadMs: number } | undefined;
  let hideWarning: (() => void) | undefined;
  let stopTimer: (() => void) | undefined;
  sessionTimes.subscribe(() => {
    const times = sessionTimes.value;
    stopTimer?.();
    if (times?.expires_ms !== end?.expiresMs) {
      hideWarning?.();
      hideWarning = undefined;
      end = times && {
        expiresMs: times.expires_ms,
        leadMs: Math.min(WARNING_MS, (times.expires_ms - times.now_ms) / 4),
      };
    }
    if (!times || !end) return;
    const leftMs = times.expires_ms - times.now_ms;
    if (leftMs <= end.leadMs) {
      const condition = times.expires_ms < times.max_expires_ms ? " unless you continue working" : "";
      const advice = hasUnsavedWork() ? " Save your changes, or log in again in this tab afterwards." : "";
      const time = formatTime(Date.now() + leftMs).slice(11);
      hideWarning ??= showToast(`Your session ends at ${time}${condition}.${advice}`, "warning");
    }
    // The node is asked again, because another tab may have renewed the session.
    const delayMs = Math.max(hideWarning ? leftMs : leftMs - end.leadMs, CHECK_DELAY_MIN_MS);
    stopTimer = startTimer(() => checkSession().catch(() => undefined), delayMs);
  });
}
