// A `<textarea>` turns every line ending into a line feed. These functions keep the original ones through an edit.

/** The text as a `<textarea>` holds it. */
export const withLineFeeds = (text: string): string => text.replace(/\r\n?/g, "\n");

/** Applies the edit that turned `withLineFeeds(original)` into `typed`. New lines get CRLF if all others have it. */
export function keepLineEndings(original: string, typed: string): string {
  if (!original.includes("\r")) return typed;
  const shown = withLineFeeds(original);
  const shorter = Math.min(shown.length, typed.length);
  let [head, tail] = [0, 0];
  while (head < shorter && shown[head] === typed[head]) head++;
  while (head + tail < shorter && shown.at(-1 - tail) === typed.at(-1 - tail)) tail++;
  // One unit for each character of `shown`.
  const units = original.match(/\r\n|[\s\S]/g) ?? [];
  const ending = /\r(?!\n)|(?<!\r)\n/.test(original) ? "\n" : "\r\n";
  const inserted = typed.slice(head, typed.length - tail).replaceAll("\n", ending);
  const parts = [units.slice(0, head).join(""), inserted, units.slice(units.length - tail).join("")];
  // A carriage return and a line feed that meet would become one line ending.
  return parts.reduce((text, part) => text + (text.endsWith("\r") && part.startsWith("\n") ? "\r" : "") + part);
}
