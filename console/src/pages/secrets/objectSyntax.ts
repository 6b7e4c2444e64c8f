// Finds out why Vault's API would not present a text as an object. `JSON.parse` accepts duplicate keys, and not every
// browser reports a position.

/** The node's limit. */
const DEPTH_MAX = 128;
const SPACE = /[ \t\r\n]*/y;
const LITERAL = /true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?/y;
// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON forbids them in strings.
const STRING_PART = /[^"\\\x00-\x1f]+|\\["\\/bfnrt]|\\u[\da-fA-F]{4}/y;

/** The first problem, such as `Line 1, column 9: expected a value`. `undefined` for a valid JSON object. */
export function objectProblem(text: string): string | undefined {
  let offset = 0;
  function fail(reason: string, at = offset): never {
    const lines = text.slice(0, at).split("\n");
    throw new SyntaxError(`Line ${lines.length}, column ${[...(lines.at(-1) ?? "")].length + 1}: ${reason}`);
  }
  function skip(pattern: RegExp): boolean {
    pattern.lastIndex = offset;
    const isMatch = pattern.test(text);
    if (isMatch) offset = pattern.lastIndex;
    return isMatch;
  }
  function accept(character: string): boolean {
    skip(SPACE);
    return text[offset] === character && ++offset > 0;
  }
  /** Reads the rest of a string, after its opening quote. */
  function readString(): string {
    const start = offset - 1;
    while (skip(STRING_PART));
    if (text[offset] !== '"') fail(text[offset] === "\\" ? "invalid escape" : "expected a closing quote");
    const content: string = JSON.parse(text.slice(start, ++offset));
    return /\p{Surrogate}/u.test(content) ? fail("unpaired surrogate", start) : content;
  }
  /** Reads the rest of an object or array, after its opening bracket. */
  function readItems(end: "}" | "]", depth: number): void {
    if (depth > DEPTH_MAX) fail(`more than ${DEPTH_MAX} levels`);
    if (accept(end)) return;
    const keys = new Set<string>();
    do {
      if (end === "}") {
        if (!accept('"')) fail("expected a field name in double quotes");
        const [start, key] = [offset - 1, readString()];
        if (keys.has(key)) fail("another field has this name", start);
        keys.add(key);
        if (!accept(":")) fail("expected a colon");
      }
      if (accept('"')) readString();
      else if (accept("{")) readItems("}", depth + 1);
      else if (accept("[")) readItems("]", depth + 1);
      else if (!skip(LITERAL)) fail("expected a value");
    } while (accept(","));
    if (!accept(end)) fail(`expected a comma or ${end}`);
  }
  try {
    if (!accept("{")) fail("expected {");
    readItems("}", 1);
    skip(SPACE);
    if (offset < text.length) fail("unexpected text after the object");
    return undefined;
  } catch (error) {
    if (error instanceof SyntaxError) return error.message;
    throw error;
  }
}
