// The browser's record of its session, which all tabs share. It holds no token, and is useless without the cookie.

import { Observable } from "../lib/observable";

const KEY = "conclave.session";
/** What the overview's checklists found. It ends with the session, so that the browser's next user gets none of it. */
export const EXPOSURE_KEY = "conclave.exposure";

export const forgetExposure = (): void => localStorage.removeItem(EXPOSURE_KEY);

/** The questions of offboardings that the user has ruled out, by person. The node does not store them. */
const RULED_OUT_KEY = "conclave.ruled-out";

export const ruledOut = (personId: string): string[] | undefined => readRecord<string[]>(RULED_OUT_KEY)[personId];

export function storeRuledOut(personId: string, questionIds: string[] | undefined): void {
  localStorage.setItem(RULED_OUT_KEY, JSON.stringify({ ...readRecord(RULED_OUT_KEY), [personId]: questionIds }));
  forgetExposure();
}

export function readRecord<T>(key: string): Record<string, T | undefined> {
  try {
    return JSON.parse(localStorage.getItem(key) ?? "{}") ?? {};
  } catch {
    return {};
  }
}

export interface StoredSession {
  secret: string;
  /** Whether the console's login created the token, and so renews it and revokes it at logout. */
  ownsToken: boolean;
}

export const storedSession = new Observable(read());

export function storeSession(session: StoredSession | undefined): void {
  forgetExposure();
  localStorage.removeItem(RULED_OUT_KEY);
  if (session) localStorage.setItem(KEY, JSON.stringify(session));
  else localStorage.removeItem(KEY);
  storedSession.set(session);
}

/** Forgets a session that the node rejected, unless another tab has replaced it since. */
export function forgetSession(secret: string): void {
  const current = read();
  if (current?.secret === secret) storeSession(undefined);
  else if (current?.secret !== storedSession.value?.secret) storedSession.set(current);
}

addEventListener("storage", (event) => {
  if (event.key === KEY || event.key === null) storedSession.set(read());
});

function read(): StoredSession | undefined {
  try {
    const session: Partial<StoredSession> | null = JSON.parse(localStorage.getItem(KEY) ?? "null");
    return typeof session?.secret === "string" ? { secret: session.secret, ownsToken: !!session.ownsToken } : undefined;
  } catch {
    return undefined;
  }
}
