// The parts of a masked value: its dots, and the buttons that reveal it.

import { Eye, EyeOff } from "lucide";
import { useState } from "preact/hooks";
import { Badge, Button, SafeText, toast } from "../../components";
import { plural } from "../../lib/format";
import { splitInvisible } from "../../lib/invisible";

/** Every value has the same dots, so that they do not show its length. */
export const MASK = "••••••••••••";

/** A browser would put the dots on the clipboard, and the user could paste them into another masked field unnoticed. */
function rejectSelectionCopy(event: Event): void {
  event.preventDefault();
  toast("Reveal the value before you copy a part of it.", "warning");
}

/** The attributes that mask a text control. */
export const MASKED_INPUT = { class: "masked-input", onCopy: rejectSelectionCopy, onCut: rejectSelectionCopy };

export interface Reveals<K> {
  has: (key: K) => boolean;
  toggle: (key: K) => void;
  set: (keys: Iterable<K>) => void;
}

/** Which of several values are revealed. At first, only `initial` are. */
export function useReveals<K>(initial: Iterable<K> = []): Reveals<K> {
  const [keys, setKeys] = useState(() => new Set(initial));
  return {
    has: (key) => keys.has(key),
    toggle: (key) => setKeys(new Set(keys.has(key) ? [...keys].filter((other) => other !== key) : [...keys, key])),
    set: (changed) => setKeys(new Set(changed)),
  };
}

export const Mask = () => (
  <span class="mask" role="img" aria-label="Masked">
    {MASK}
  </span>
);

interface MaskedTextProps {
  text: string;
  isJson?: boolean | undefined;
  isRevealed: boolean;
}

/** A value. While it is masked, the page does not contain it. */
export function MaskedText({ text, isJson, isRevealed }: MaskedTextProps) {
  if (text === "") return <span class="muted">(empty)</span>;
  if (isRevealed) return <SafeText text={text} multiline />;
  const lineCount = text.trim().split("\n").length;
  return (
    <span class="row wrap masked-text">
      <Mask />
      {isJson ? <Badge>{jsonKind(text)}</Badge> : lineCount > 1 && <Badge>{plural(lineCount, "line")}</Badge>}
      {/* A final line feed is normal in a file. */}
      {!isJson && (
        <InvisibleWarning text={lineCount > 1 ? text.replace(/\r?\n$/, "").replaceAll("\r\n", "\n") : text} />
      )}
    </span>
  );
}

/** `true`, `false` and `null` share a name, which would otherwise give them away. */
function jsonKind(text: string): string {
  const first = text.trimStart().charAt(0);
  return { "{": "object", "[": "array" }[first] ?? (/[-\d]/.test(first) ? "number" : "JSON");
}

/** Masking must not hide a pasted space or line break. */
export function InvisibleWarning({ text }: { text: string }) {
  return splitInvisible(text, true).some(({ label }) => label) && <Badge tone="warning">Invisible characters</Badge>;
}

interface RevealButtonProps {
  /** What it reveals, for the button's label. */
  name: string;
  isRevealed: boolean;
  size?: "small" | undefined;
  onClick: () => void;
}

export function RevealButton({ name, isRevealed, size, onClick }: RevealButtonProps) {
  const label = `${isRevealed ? "Mask" : "Reveal"} ${name}`;
  return <Button variant="ghost" size={size} icon={isRevealed ? EyeOff : Eye} label={label} onClick={onClick} />;
}

/** Reveals the values with these keys, or masks them if all are revealed. */
export function RevealAllButton<K>({ keys, reveals }: { keys: readonly K[]; reveals: Reveals<K> }) {
  const isRevealed = keys.every(reveals.has);
  return (
    <Button size="small" icon={isRevealed ? EyeOff : Eye} onClick={() => reveals.set(isRevealed ? [] : keys)}>
      {isRevealed ? "Mask all" : "Reveal all"}
    </Button>
  );
}
