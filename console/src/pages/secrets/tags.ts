// A list of tags as one line of text. A tag that the plain form would change is quoted as a JSON string.

export function formatTags(tags: readonly string[]): string {
  return tags.map((tag) => (/^$|^\s|\s$|[,"\r\n]/.test(tag) ? JSON.stringify(tag) : tag)).join(", ");
}

/** `undefined` if a quoted tag is malformed. */
export function parseTags(text: string): string[] | undefined {
  const parts = text.match(/\s*"(?:[^"\\]|\\.)*"[^,]*|[^,]+/gs)?.map((part) => part.trim()) ?? [];
  try {
    return parts.filter(Boolean).map((part) => (part.startsWith('"') ? JSON.parse(part) : part));
  } catch {
    return undefined;
  }
}
