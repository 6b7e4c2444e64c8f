// Finds the characters that a reader cannot see, or cannot tell from a space.

const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u;
const NAMES: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t", " ": "·" };

export interface TextPart {
  text: string;
  /** If set, `text` is one invisible character, and this is what to show for it. */
  label?: string;
}

export const isInvisible = (character: string): boolean => character !== " " && INVISIBLE.test(character);

/**
 * Splits text at its invisible characters. Spaces count only at its start and end. In multiline text, so do tabs and
 * line feeds.
 */
export function splitInvisible(text: string, isMultiline = false): TextPart[] {
  if (/^[!-~]([ -~]*[!-~])?$/.test(text)) return [{ text }];
  const [start, end] = [text.length - text.trimStart().length, text.trimEnd().length];
  const parts: TextPart[] = [];
  let from = 0;
  for (const { 0: character, index } of text.matchAll(new RegExp(INVISIBLE, "gu"))) {
    const isLayout = character === " " || (isMultiline && (character === "\n" || character === "\t"));
    if (isLayout && index >= start && index < end) continue;
    if (index > from) parts.push({ text: text.slice(from, index) });
    const code = (character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
    parts.push({ text: character, label: NAMES[character] ?? `U+${code}` });
    from = index + character.length;
  }
  if (from < text.length) parts.push({ text: text.slice(from) });
  return parts;
}

/** Text with its invisible characters spelled out, for places that take no elements: titles, labels and options. */
export function visibleText(text: string): string {
  return splitInvisible(text)
    .map((part) => (part.label ? `<${part.label}>` : part.text))
    .join("");
}
