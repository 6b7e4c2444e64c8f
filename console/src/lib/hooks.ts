// Hooks for requests, timers and keyboard shortcuts.

import type { RefObject } from "preact";
import { useCallback, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

export interface Resource<T> {
  /** The last result. It stays while `reload` runs, and is dropped when a load fails. */
  data: T | undefined;
  error: Error | undefined;
  isLoading: boolean;
  reload: () => void;
}

/**
 * Loads data when the component appears and when `keys` change, and aborts the previous request. It never polls,
 * because most requests are audited. With `keepPrevious`, the old data stays until that of the new keys arrives.
 * `update` changes the data without a load.
 */
export function useResource<T>(
  load: (signal: AbortSignal) => Promise<T>,
  keys: readonly unknown[],
  { keepPrevious = false } = {},
): Resource<T> & { update: (change: (data: T) => T) => void } {
  const [attempt, setAttempt] = useState(0);
  const [result, setResult] = useState<{ key: string; attempt: number; data?: T; error?: Error }>();
  const key = JSON.stringify(keys);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    load(signal).then(
      (data) => signal.aborted || setResult({ key, attempt, data }),
      (error) => signal.aborted || setResult({ key, attempt, error: toError(error) }),
    );
    return () => controller.abort();
  }, [key, attempt]);
  const reload = useCallback(() => setAttempt((count) => count + 1), []);
  const isLoading = result?.key !== key || result.attempt !== attempt;
  return {
    data: result?.key === key || keepPrevious ? result?.data : undefined,
    error: isLoading ? undefined : result.error,
    isLoading,
    reload,
    update: (change) => setResult((last) => (last?.data === undefined ? last : { ...last, data: change(last.data) })),
  };
}

export interface Action<A extends unknown[]> {
  /** Does nothing while an earlier call is still running. */
  run: (...parameters: A) => Promise<void>;
  isRunning: boolean;
  error: Error | undefined;
  clearError: () => void;
}

/** Tracks an operation that the user starts, such as saving a form. */
export function useAction<A extends unknown[]>(action: (...parameters: A) => Promise<unknown>): Action<A> {
  const [state, setState] = useState<{ isRunning: boolean; error?: Error }>({ isRunning: false });
  const isRunning = useRef(false);
  async function run(...parameters: A) {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isRunning: true });
    try {
      await action(...parameters);
      setState({ isRunning: false });
    } catch (error) {
      setState({ isRunning: false, error: toError(error) });
    } finally {
      isRunning.current = false;
    }
  }
  const clearError = () => setState((current) => (current.error ? { isRunning: current.isRunning } : current));
  return { run, isRunning: state.isRunning, error: state.error, clearError };
}

/** Returns `value` once it has not changed for `delayMs`. */
export function useDebounced<T>(value: T, delayMs: number): T {
  const [settled, setSettled] = useState(value);
  useLayoutEffect(() => {
    const timer = setTimeout(() => setSettled(value), delayMs);
    return () => clearTimeout(timer);
  }, [value, delayMs]);
  return settled;
}

/** Calls `handler` when a plain key, such as `/`, is pressed outside text fields, menus and dialogs. */
export function useShortcut(key: string, handler: (() => void) | undefined): void {
  const latest = useRef(handler);
  latest.current = handler;
  // `useEffect` runs after the paint, and would miss a key that is pressed as soon as the control appears.
  useLayoutEffect(() => {
    function onKeyDown(event: KeyboardEvent) {
      if (event.key !== key || !latest.current || !isShortcut(event)) return;
      event.preventDefault();
      latest.current();
    }
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [key]);
}

export function isShortcut(event: KeyboardEvent): boolean {
  if (event.defaultPrevented || event.metaKey || event.ctrlKey || event.altKey) return false;
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, [role=menu]");
  return !isTyping && !document.querySelector("dialog[open]");
}

export function toError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

/** A ref for a scrolling element. It is a tab stop while it overflows, so that the keyboard can scroll it. */
export function useScrollFocus<E extends HTMLElement>(): RefObject<E | null> {
  const scroller = useRef<E>(null);
  useEffect(() => {
    const element = scroller.current;
    if (!element) return;
    const observer = new ResizeObserver(() => {
      const overflows = element.scrollWidth > element.clientWidth || element.scrollHeight > element.clientHeight;
      if (overflows) element.tabIndex = 0;
      else element.removeAttribute("tabindex");
    });
    for (const observed of [element, ...element.children]) observer.observe(observed);
    return () => observer.disconnect();
  }, []);
  return scroller;
}
