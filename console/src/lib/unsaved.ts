// Unsaved work in editors. Leaving the page asks first, and the work outlasts the session until its user logs in again.
// It stays in this tab's memory, and never reaches the browser's storage.

import { useLayoutEffect, useRef } from "preact/hooks";
import { Observable } from "./observable";

/** An open editor with unsaved changes. */
interface OpenWork {
  key: string;
  state: unknown;
  /** Asks the user, and closes the editor if they agree. Resolves to whether it closed. */
  askToClose: () => Promise<boolean>;
}

const openWork = new Set<{ current: OpenWork }>();

/** The states of editors that are not open, by key. */
export const keptWork = new Observable<ReadonlyMap<string, unknown>>(new Map());

export const hasOpenWork = (): boolean => openWork.size > 0;

export const hasUnsavedWork = (): boolean => hasOpenWork() || keptWork.value.size > 0;

/** Stores an editor's state, or with `undefined` removes it. */
export function keepWork(key: string, state: unknown): void {
  const changed = new Map(keptWork.value);
  if (state === undefined) changed.delete(key);
  else changed.set(key, state);
  keptWork.set(changed);
}

export const discardKeptWork = (): void => keptWork.set(new Map());

/** Stores the states of the open editors, which are about to disappear with the session. */
export function keepOpenWork(): void {
  for (const { current } of openWork) keepWork(current.key, current.state);
  openWork.clear();
}

/** Resolves to whether the user agreed to close every editor that has unsaved changes. */
export async function closeOpenWork(): Promise<boolean> {
  for (const work of [...openWork]) {
    if (!(await work.current.askToClose())) return false;
    openWork.delete(work);
  }
  return true;
}

const keyOnPage = (editor: string) => `${editor} ${location.pathname}`;

/** The state that an editor on the current page had when the session ended. */
export const interruptedState = <T>(editor: string) => keptWork.value.get(keyOnPage(editor)) as T | undefined;

/** Protects an open editor's `state`, which is `undefined` while it has no changes. */
export function useUnsavedWork(editor: string, state: unknown, askToClose: () => Promise<boolean>): void {
  const work = { key: keyOnPage(editor), state, askToClose };
  const latest = useRef<OpenWork>(work);
  latest.current = work;
  // The editor has resumed from its interrupted state, if there was one.
  useLayoutEffect(() => keepWork(work.key, undefined), []);
  useLayoutEffect(() => {
    if (state !== undefined) openWork.add(latest);
    return () => void openWork.delete(latest);
  }, [state === undefined]);
}

/** Makes the browser ask before it reloads or closes a tab with unsaved work. */
export function warnBeforeUnload(): void {
  addEventListener("beforeunload", (event) => {
    if (hasUnsavedWork()) event.preventDefault();
  });
}
