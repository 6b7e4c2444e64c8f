// Renews the session and its token while the user is active. Renewals are audited, so each needs input since the last.

import { startTimer } from "../lib/timer";
import { ApiError } from "./errors";
import { callOnToken, checkSession, loginState, renewSession, type SessionDescription, sessionTimes } from "./session";
import { storedSession } from "./storage";

const NEVER = Number.POSITIVE_INFINITY;
/** The least time between two renewals of a token. */
const TOKEN_INTERVAL_MIN_MS = 500;

/** From when input renews the session, in this browser's clock. */
let sessionDueMs = NEVER;
let lastRenewalMs = 0;
/** When a token that would end before the idle timeout is renewed, in this browser's clock. */
let tokenDueMs = NEVER;
/** The expiry from which `tokenDueMs` was computed, in the node's clock. */
let tokenExpiresMs = 0;
let hasInputSinceRenewal = false;
let stopTimer: (() => void) | undefined;

export function renewWhileActive(): void {
  sessionTimes.subscribe(() => schedule(sessionTimes.value));
  for (const input of ["pointerdown", "keydown", "wheel"]) {
    addEventListener(input, onInput, { capture: true, passive: true });
  }
}

function schedule(times: SessionDescription | undefined): void {
  if (!times) {
    [sessionDueMs, tokenDueMs, tokenExpiresMs, hasInputSinceRenewal] = [NEVER, NEVER, 0, false];
    return;
  }
  const { now_ms, expires_ms, max_expires_ms, idle_timeout_ms } = times;
  const renewedMs = Date.now() + (expires_ms - now_ms) - idle_timeout_ms;
  // Near its maximum age, a session's expiry no longer moves.
  sessionDueMs = Math.max(renewedMs, lastRenewalMs) + idle_timeout_ms / 6;
  // A token that its last renewal did not extend has reached its maximum TTL.
  if (max_expires_ms <= tokenExpiresMs) return;
  tokenExpiresMs = max_expires_ms;
  const leftMs = max_expires_ms - now_ms;
  const delayMs = leftMs < idle_timeout_ms ? Math.max(leftMs / 3, TOKEN_INTERVAL_MIN_MS) : NEVER;
  tokenDueMs = Date.now() + delayMs;
  // Input before the renewal is due counts too, so that the user has a whole TTL after their last input.
  stopTimer?.();
  stopTimer = startTimer(() => hasInputSinceRenewal && tokenDueMs !== NEVER && extendToken(), delayMs);
}

async function onInput(): Promise<void> {
  if (loginState.value.kind !== "active") return;
  hasInputSinceRenewal = true;
  if (Date.now() >= sessionDueMs) {
    [lastRenewalMs, sessionDueMs] = [Date.now(), NEVER];
    await renewToken();
    // After a failure, the next check schedules another renewal.
    await renewSession().catch(() => undefined);
  } else if (Date.now() >= tokenDueMs) {
    await extendToken();
  }
}

/** Renews only the token, and finds out its new expiry. */
async function extendToken(): Promise<void> {
  await renewToken();
  await checkSession().catch(() => undefined);
}

async function renewToken(): Promise<void> {
  const state = loginState.value;
  [tokenDueMs, hasInputSinceRenewal] = [NEVER, false];
  if (state.kind !== "active" || !storedSession.value?.ownsToken || !state.caller.token?.is_renewable) return;
  await callOnToken("renew-self").catch((error) => {
    // The next description of the session then schedules another attempt.
    const isTemporary = error instanceof ApiError && (error.isUnavailable || error.isProviderFailure);
    if (isTemporary) [tokenExpiresMs, hasInputSinceRenewal] = [0, true];
  });
}
