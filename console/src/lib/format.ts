// Formats numbers, sizes, durations and times for display.

const UNITS_MS = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["m", 60_000],
  ["s", 1000],
] as const;

const numbers = new Intl.NumberFormat("en-US");
const dates = new Intl.DateTimeFormat("en-US", { dateStyle: "medium" });

export const formatNumber = (number: number): string => numbers.format(number);

/** `1 secret`, `1,200 secrets`. */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatNumber(count)} ${count === 1 ? one : many}`;
}

export function formatBytes(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  const size = bytes / 1024 ** power;
  return `${Number(size.toFixed(size < 100 ? 1 : 0))} ${units[power]}`;
}

/** The largest units of a duration, such as `1h 30m`. Without the spaces, the CLI accepts it. */
export function formatDuration(durationMs: number, unitCount = 2): string {
  if (durationMs < 1000) return `${Math.round(durationMs)}ms`;
  const first = UNITS_MS.findIndex(([, unitMs]) => durationMs >= unitMs);
  let restMs = durationMs;
  const parts = UNITS_MS.slice(first, first + unitCount).map(([unit, unitMs]) => {
    const count = Math.floor(restMs / unitMs);
    restMs -= count * unitMs;
    return count > 0 ? `${count}${unit}` : "";
  });
  return parts.filter(Boolean).join(" ");
}

/** Parses a duration such as `90s`, `1h 30m` or `2w` into milliseconds. */
export function parseDuration(text: string): number | undefined {
  if (!/^\s*(\d+\s*[wdhms]\s*)+$/.test(text)) return undefined;
  const unitsMs = new Map<string | undefined, number>([...UNITS_MS, ["w", 604_800_000]]);
  const parts = [...text.matchAll(/(\d+)\s*(\w)/g)];
  const totalMs = parts.reduce((sum, [, count, unit]) => sum + Number(count) * (unitsMs.get(unit) ?? 0), 0);
  return Number.isSafeInteger(totalMs) ? totalMs : undefined;
}

/** `just now`, `5m ago`, `in 1d 12h`, or the date if it is more than 60 days away. */
export function formatRelative(timeMs: number, nowMs = Date.now()): string {
  const distanceMs = Math.abs(nowMs - timeMs);
  if (distanceMs > 60 * 86_400_000) return isDate(timeMs) ? dates.format(timeMs) : "never";
  if (distanceMs < (timeMs > nowMs ? 5000 : 60_000)) return "just now";
  if (timeMs < nowMs) return `${formatDuration(distanceMs, 1)} ago`;
  // One unit would misstate the time until an expiry by up to half. Seconds would be out of date too soon.
  const stepMs = distanceMs >= 86_400_000 ? 3_600_000 : distanceMs >= 60_000 ? 60_000 : 1000;
  return `in ${formatDuration(Math.round(distanceMs / stepMs) * stepMs)}`;
}

/** `2026-01-31 12:00:05`, in local time. */
export function formatTime(timeMs: number): string {
  if (!isDate(timeMs)) return "never";
  const local = new Date(timeMs - new Date(timeMs).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 19).replace("T", " ");
}

/** The node writes the times in its sentences in UTC. The console shows local times throughout. */
export function withLocalTimes(text: string): string {
  return text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (time) => formatTime(Date.parse(time)));
}

/** Whether a time is before the year 10000. Later ones stand for "never". */
export const isDate = (timeMs: number): boolean => Math.abs(timeMs) < 253_402_214_400_000;

/** Turns a message of the server, which starts in lower case, into a sentence. */
export function sentence(message: string): string {
  const text = message.trim();
  // A path or an ID at the start keeps its case.
  const start = /^\S*(\/|:\S|@)/.test(text) ? text.charAt(0) : text.charAt(0).toUpperCase();
  return start + text.slice(1) + (/[.!?]$/.test(text) ? "" : ".");
}
