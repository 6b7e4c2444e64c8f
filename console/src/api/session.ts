// The state of the login: starting, restoring, renewing and ending a session. See docs/api/sessions.md.

import { toError } from "../lib/hooks";
import { Observable, useObservable } from "../lib/observable";
import { native, vault } from "./client";
import { hasStatus } from "./errors";
import { loadMounts, mounts } from "./mounts";
import { storedSession, storeSession } from "./storage";

/** How often an open tab checks that its session is still valid. The check is not audited, and does not renew it. */
const CHECK_INTERVAL_MS = 30_000;
/** How often the console tries to open while the node is down or has no quorum. */
const RETRY_DELAY_MS = 5000;

export interface NodeDescription {
  node_name: string;
  cluster_name: string;
  state: string;
  dev: boolean;
}

/** The response of `whoami`. */
export interface Caller {
  principal: string;
  identity: { user?: string; role?: string; entity_name?: string; method?: string } | null;
  token: {
    accessor: string;
    display_name: string;
    namespace: string;
    policies: string[];
    identity_policies: string[];
    expires_ms: number | null;
    is_renewable: boolean;
  } | null;
  can_audit: boolean;
  can_operate: boolean;
  is_administrator: boolean;
}

interface SessionDescription {
  now_ms: number;
  expires_ms: number;
  idle_timeout_ms: number;
}

export interface Session {
  node: NodeDescription;
  caller: Caller;
}

export type LoginState =
  | { kind: "loading" }
  | { kind: "failed"; error: Error; node?: NodeDescription | undefined }
  | { kind: "sealed"; node: NodeDescription }
  | { kind: "anonymous"; node: NodeDescription; hasEnded: boolean }
  | ({ kind: "active" } & Session);

export const loginState = new Observable<LoginState>({ kind: "loading" });

let lastSession: Session | undefined;
/** Counts calls of `refreshLogin`, so that only the last one takes effect. */
let refreshCount = 0;
let isLoggingOut = false;
/** From when user input renews the session, in this browser's clock. */
let renewAtMs = Number.POSITIVE_INFINITY;
let lastRenewalMs = 0;

/** The logged-in user and the node. Only for components within the shell. */
export function useSession(): Session {
  useObservable(loginState);
  if (!lastSession) throw new Error("there is no session");
  return lastSession;
}

export const describeNode = (signal?: AbortSignal) => native<NodeDescription>("node", { signal, isAnonymous: true });

/** Finds out again whether the node is sealed and who is logged in. */
export async function refreshLogin(): Promise<void> {
  const count = ++refreshCount;
  const hasEnded = !isLoggingOut && (loginState.value.kind === "active" || !!storedSession.value);
  const state = await findState(hasEnded);
  if (count !== refreshCount) return;
  if (state.kind === "active") lastSession = state;
  loginState.set(state);
  if (state.kind === "failed") setTimeout(() => count === refreshCount && refreshLogin(), RETRY_DELAY_MS);
}

async function findState(hasEnded: boolean): Promise<LoginState> {
  let node: NodeDescription | undefined;
  try {
    node = await describeNode();
    if (node.state === "sealed") return { kind: "sealed", node };
    if (!storedSession.value) return { kind: "anonymous", node, hasEnded };
    const [caller] = await Promise.all([native<Caller>("whoami"), checkSession(), loadMounts()]);
    return { kind: "active", node, caller };
  } catch (error) {
    if (node && hasStatus(error, 401)) return { kind: "anonymous", node, hasEnded };
    return { kind: "failed", error: toError(error), node };
  }
}

/** Exchanges a token for a session. The token is not kept. */
export async function startSession(token: string, { ownsToken }: { ownsToken: boolean }): Promise<void> {
  const headers = { "X-Vault-Token": token };
  const { secret } = await native<{ secret: string }>("session/create", { method: "POST", headers, isAnonymous: true });
  storeSession({ secret, ownsToken });
  await refreshLogin();
}

/** Ends the session on every node. If that fails, the user stays logged in and is told. */
export async function logOut(): Promise<void> {
  isLoggingOut = true;
  try {
    // A token without the default policy cannot revoke itself. It then expires unused.
    if (storedSession.value?.ownsToken) await callOnToken("revoke-self");
    await native("session/logout", { method: "POST" });
    storeSession(undefined);
    await refreshLogin();
  } finally {
    isLoggingOut = false;
  }
}

/** Follows logins and logouts in other tabs, notices the end of the session, and renews it while the user is active. */
export function watchSession(): void {
  storedSession.subscribe(() => {
    const state = loginState.value;
    if (state.kind === "active") {
      // Revealed values disappear immediately, without waiting for the node.
      mounts.set([]);
      loginState.set(
        storedSession.value ? { kind: "loading" } : { kind: "anonymous", node: state.node, hasEnded: !isLoggingOut },
      );
    }
    if (storedSession.value) void refreshLogin();
  });
  const check = () => loginState.value.kind === "active" && checkSession().catch(() => undefined);
  setInterval(check, CHECK_INTERVAL_MS);
  addEventListener("focus", check);
  for (const input of ["pointerdown", "keydown", "wheel"]) {
    addEventListener(input, renewIfDue, { capture: true, passive: true });
  }
}

/** Asks the node whether the session is valid. If it is not, the console shows the login page. */
export async function checkSession(): Promise<void> {
  scheduleRenewal(await native<SessionDescription>("session"));
}

/** A renewal is audited, so it is due only after a sixth of the idle timeout. */
function scheduleRenewal({ now_ms, expires_ms, idle_timeout_ms }: SessionDescription): void {
  const renewedMs = Date.now() + (expires_ms - now_ms) - idle_timeout_ms;
  // Near its maximum age, a session's expiry no longer moves.
  renewAtMs = Math.max(renewedMs, lastRenewalMs) + idle_timeout_ms / 6;
}

async function renewIfDue(): Promise<void> {
  const state = loginState.value;
  if (state.kind !== "active" || Date.now() < renewAtMs) return;
  [lastRenewalMs, renewAtMs] = [Date.now(), Number.POSITIVE_INFINITY];
  if (storedSession.value?.ownsToken && state.caller.token?.is_renewable) await callOnToken("renew-self");
  // After a failure, the next check schedules another renewal.
  await native<SessionDescription>("session/renew", { method: "POST" }).then(scheduleRenewal, () => undefined);
}

async function callOnToken(route: "renew-self" | "revoke-self"): Promise<void> {
  const namespace = lastSession?.caller.token?.namespace;
  await vault(`auth/token/${route}`, { method: "POST", namespace }).catch(() => undefined);
}

/** The name by which the console addresses the user. */
export function displayName({ identity, token, principal }: Caller): string {
  return identity?.user || identity?.role || token?.display_name || principal;
}
