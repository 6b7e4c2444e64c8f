import { useLayoutEffect, useRef } from "preact/hooks";
import { Observable, useObservable } from "../lib/observable";
import { TONE_ICONS, type Tone } from "./Badge";
import { Icon } from "./Icon";
import { SafeText } from "./Text";

const SHOWN_MAX = 3;

const toasts = new Observable<{ id: number; message: string; tone: Tone }[]>([]);
let lastId = 0;

/** Reports the result of an action for a few seconds. */
export function toast(message: string, tone: Tone = "success"): void {
  setTimeout(showToast(message, tone), tone === "danger" ? 8000 : 4000);
}

/** Shows a message until the returned function is called. */
export function showToast(message: string, tone: Tone): () => void {
  const id = ++lastId;
  toasts.set([...toasts.value, { id, message, tone }].slice(-SHOWN_MAX));
  return () => toasts.set(toasts.value.filter((shown) => shown.id !== id));
}

export function ToastHost() {
  const shown = useObservable(toasts);
  const host = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    // Reopening the popover puts it above a dialog that was opened since.
    host.current?.togglePopover(false);
    host.current?.togglePopover(true);
  }, [shown.at(-1)?.id]);
  return (
    <div ref={host} class="toasts" popover="manual" aria-live="polite">
      {shown.map(({ id, message, tone }) => (
        <div key={id} class="toast" data-tone={tone}>
          <Icon icon={TONE_ICONS[tone]} />
          <SafeText text={message} />
        </div>
      ))}
    </div>
  );
}
