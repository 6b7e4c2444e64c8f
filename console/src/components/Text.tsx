import type { ComponentChildren } from "preact";
import { formatRelative, formatTime, isDate } from "../lib/format";
import { splitInvisible } from "../lib/invisible";
import { Observable, useObservable } from "../lib/observable";

/** Marking every invisible character of a large binary value would freeze the page. */
const MARKS_MAX = 2000;

/** Text that users control. Invisible characters are shown, and its writing direction cannot affect its neighbors. */
export function SafeText({ text, multiline }: { text: string; multiline?: boolean }) {
  const parts = splitInvisible(text, multiline);
  const rest = parts.splice(MARKS_MAX).map((part) => (part.label ? `<${part.label}>` : part.text));
  return (
    <bdi dir="ltr" class={multiline ? "multiline" : undefined}>
      {parts.map((part) =>
        part.label ? (
          <span class="invisible" title={part.text === " " ? "Space" : "Invisible character"}>
            {part.label}
          </span>
        ) : (
          part.text
        ),
      )}
      {rest.length > 0 && rest.join("")}
    </bdi>
  );
}

const clock = new Observable(0);
setInterval(() => clock.set(clock.value + 1), 30_000);

/** A time such as `5m ago`, with the exact time as its tooltip, or the reverse. */
export function Time({ ms, exact }: { ms: number; exact?: boolean }) {
  useObservable(clock);
  const [shown, tooltip] = exact ? [formatTime(ms), formatRelative(ms)] : [formatRelative(ms), formatTime(ms)];
  return (
    <time class="nowrap numeric" dateTime={isDate(ms) ? new Date(ms).toISOString() : undefined} title={tooltip}>
      {shown}
    </time>
  );
}

export const Kbd = ({ children }: { children: ComponentChildren }) => <kbd class="kbd">{children}</kbd>;

/** The placeholder of an empty cell or property. */
export const None = () => <span class="muted">—</span>;
