// A value as a list of fields. JSON is split as text and never parsed into numbers, so that none is rounded.

export interface SecretField {
  key: string;
  /** The content of a string, or the JSON text of any other value. */
  text: string;
  isJson: boolean;
}

/** The fields of a JSON object. `undefined` for any other text, and for an object with a duplicate key. */
export function parseFields(text: string): SecretField[] | undefined {
  if (!/^[ \t\r\n]*\{/.test(text) || !isJson(text)) return undefined;
  const fields: SecretField[] = [];
  let [depth, start, key] = [0, 0, ""];
  for (let index = 0; index < text.length; index++) {
    const character = text[index];
    if (character === '"') {
      index = endOfString(text, index);
    } else if (character === "{" || character === "[") {
      if (++depth === 1) start = index + 1;
    } else if (depth > 1) {
      if (character === "}" || character === "]") depth--;
    } else if (character === ":" || character === "," || character === "}") {
      const part = text.slice(start, index).trim();
      start = index + 1;
      if (character === ":") key = JSON.parse(part);
      else if (part.startsWith('"')) fields.push({ key, text: JSON.parse(part), isJson: false });
      else if (part) fields.push({ key, text: part, isJson: true });
    }
  }
  return new Set(fields.map((field) => field.key)).size === fields.length ? fields : undefined;
}

function endOfString(text: string, start: number): number {
  let index = start + 1;
  while (text[index] !== '"') index += text[index] === "\\" ? 2 : 1;
  return index;
}

/** As in Vault's API, text that is not an object is the one field `value`. */
export function textToFields(text: string): SecretField[] {
  return parseFields(text) ?? [{ key: text ? "value" : "", text, isJson: false }];
}

/** The inverse of `textToFields`. With `keepsObject`, the one field `value` stays an object. */
export function fieldsToText(fields: readonly SecretField[], keepsObject = false): string {
  const [only] = fields;
  const isPlain = fields.length === 1 && only?.key === "value" && !only.isJson && !parseFields(only.text);
  if (isPlain && !keepsObject) return only.text;
  return `{${fields.map((field) => `${JSON.stringify(field.key)}:${fieldJson(field)}`).join(",")}}`;
}

export const fieldJson = ({ text, isJson }: SecretField): string => (isJson ? text.trim() : JSON.stringify(text));

/** Why the field at `index` cannot be saved. */
export function fieldProblem(fields: readonly SecretField[], index: number): string | undefined {
  const field = fields[index];
  if (!field) return undefined;
  if (field.key === "" && fields.some(({ key }) => key !== "")) return "This field needs a name.";
  if (fields.findIndex(({ key }) => key === field.key) < index) return "Another field has this name.";
  return field.isJson && !isJson(field.text) ? "This is not valid JSON." : undefined;
}

/** Applies the changes from `base` to `mine` on top of `theirs`. Where both changed a field, mine wins. */
export function mergeFields(base: SecretField[], mine: SecretField[], theirs: SecretField[]): SecretField[] {
  const before = new Map(base.map((field) => [field.key, fieldJson(field)]));
  const merged = new Map(theirs.map((field) => [field.key, field]));
  for (const key of before.keys()) {
    if (!mine.some((field) => field.key === key)) merged.delete(key);
  }
  for (const field of mine) {
    if (before.get(field.key) !== fieldJson(field)) merged.set(field.key, field);
  }
  return [...merged.values()];
}

/** 32 random letters and digits, like `conclave put --generate`. */
export function generatePassword(): string {
  let password = "";
  while (password.length < 32) {
    // Dropping the other characters, instead of mapping them, keeps the choice uniform.
    password += String.fromCharCode(...crypto.getRandomValues(new Uint8Array(128))).replace(/[^A-Za-z0-9]/g, "");
  }
  return password.slice(0, 32);
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
