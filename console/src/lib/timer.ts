/** Browsers run a timer with a longer delay immediately. */
const DELAY_MAX_MS = 2 ** 31 - 1;

/** Calls `handler` after a delay, and returns the function that cancels that. */
export function startTimer(handler: () => void, delayMs: number): () => void {
  const timer = setTimeout(handler, Math.min(delayMs, DELAY_MAX_MS));
  return () => clearTimeout(timer);
}
