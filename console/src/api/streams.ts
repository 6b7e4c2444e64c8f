// Reads streamed responses. `EventSource` cannot send the session's header, so server-sent events are read with `fetch`.

import { toError } from "../lib/hooks";
import { request } from "./client";
import { ApiError } from "./errors";
import { checkSession } from "./session";

/** A node sends a heartbeat every 15 s, so a connection that is silent for this long is dead. */
const SILENCE_MAX_MS = 35_000;
const RETRY_FIRST_MS = 500;
const RETRY_MAX_MS = 8000;
/** Opening a stream is audited. One that keeps closing sooner than this is reopened less and less often. */
const STABLE_AFTER_MS = 10_000;
const UNSTABLE_RETRY_MAX_MS = 300_000;

/** Yields the complete lines of a response, in batches. */
export async function* readLines(response: Response): AsyncGenerator<string[]> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    while (reader) {
      const { done, value } = await reader.read().catch(() => {
        throw new ApiError(0, "", "the connection to the node was lost");
      });
      if (done) return;
      const lines = (rest + value).split("\n");
      rest = lines.pop() ?? "";
      yield lines;
    }
  } finally {
    // Closes the connection if the caller stops early.
    reader?.cancel().catch(() => undefined);
  }
}

export type StreamState =
  { kind: "connecting" } | { kind: "open" } | { kind: "reconnecting"; error: Error } | { kind: "failed"; error: Error };

interface StreamOptions<T> {
  signal: AbortSignal;
  onEvent: (event: T) => void;
  onState: (state: StreamState) => void;
}

/**
 * Follows a stream of the native API until `signal` aborts or the node rejects the request. After any other end it
 * reconnects and resumes after the last complete event, on whichever node responds.
 */
export async function followEvents<T>(route: string, { signal, onEvent, onState }: StreamOptions<T>): Promise<void> {
  let lastId: string | undefined;
  let [failures, shortStreams] = [0, 0];
  while (!signal.aborted) {
    const connection = new AbortController();
    let watchdog = setTimeout(() => connection.abort(), SILENCE_MAX_MS);
    let openedMs: number | undefined;
    let error = new ApiError(0, "", "the connection to the node was lost");
    try {
      const response = await request(`/conclave/v1/${route}`, {
        signal: AbortSignal.any([signal, connection.signal]),
        headers: lastId ? { "Last-Event-ID": lastId } : {},
      });
      let event: { id?: string; data?: string } = {};
      for await (const lines of readLines(response)) {
        clearTimeout(watchdog);
        watchdog = setTimeout(() => connection.abort(), SILENCE_MAX_MS);
        for (const line of lines) {
          if (line.startsWith("id:")) event.id = line.slice(3).trim();
          if (line.startsWith("data:")) event.data = (event.data ?? "") + line.slice(5);
          if (line !== "") continue;
          if (event.data) onEvent(JSON.parse(event.data));
          lastId = event.id ?? lastId;
          event = {};
          // The first event has the stream's position, so from here on nothing can be missed.
          if (openedMs === undefined) onState({ kind: "open" });
          openedMs ??= Date.now();
        }
      }
    } catch (thrown) {
      if (thrown instanceof ApiError) error = thrown;
      const isRejected = error.status >= 400 && error.status < 500 && ![408, 429].includes(error.status);
      if (!signal.aborted && (isRejected || thrown instanceof SyntaxError)) {
        if (error.isDenied) checkSession().catch(() => undefined);
        return onState({ kind: "failed", error: toError(thrown) });
      }
    } finally {
      clearTimeout(watchdog);
      connection.abort();
    }
    if (signal.aborted) return;
    onState({ kind: "reconnecting", error });
    failures = openedMs === undefined ? failures + 1 : 0;
    if (openedMs !== undefined) shortStreams = Date.now() - openedMs < STABLE_AFTER_MS ? shortStreams + 1 : 0;
    const delayMs = Math.max(
      Math.min(RETRY_FIRST_MS * 2 ** failures, RETRY_MAX_MS),
      Math.min(RETRY_FIRST_MS * 2 ** (shortStreams - 1), UNSTABLE_RETRY_MAX_MS),
    );
    await new Promise((resolve) => setTimeout(resolve, delayMs * (0.75 + Math.random() / 2)));
  }
}
