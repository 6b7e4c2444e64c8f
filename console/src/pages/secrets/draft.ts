// A value while it is edited as fields, as text or as a file.

import { type Bytes, decodeText, encodeText } from "../../lib/bytes";
import { fieldProblem, fieldsToText, mergeFields, parseFields, type SecretField, textToFields } from "./fields";

export type Draft =
  /** `source` is the text that the fields came from. It is kept byte for byte unless they change. */
  | { format: "fields"; fields: SecretField[]; source: string }
  | { format: "text"; text: string }
  | { format: "file"; name: string; bytes: Bytes | undefined };

/** A draft in the format that suits the value. */
export function draftOf(bytes: Bytes | undefined): Draft {
  const text = bytes ? decodeText(bytes) : "";
  if (text === undefined) return { format: "file", name: "", bytes };
  return !bytes || parseFields(text) ? fieldsDraft(text) : { format: "text", text };
}

const fieldsDraft = (source: string): Draft => ({ format: "fields", fields: textToFields(source), source });

/** The draft's value. `undefined` while it has no file, or a field has a problem. */
export function draftBytes(draft: Draft): Bytes | undefined {
  if (draft.format === "file") return draft.bytes;
  if (draft.format === "text") return encodeText(draft.text);
  if (JSON.stringify(draft.fields) === JSON.stringify(textToFields(draft.source))) return encodeText(draft.source);
  const fields = draft.fields.filter(({ key, text }) => key || text);
  if (fields.some((_, index) => fieldProblem(fields, index))) return undefined;
  // A value without a name is the whole secret.
  const [only] = fields;
  if (fields.length === 1 && only?.key === "") return encodeText(only.text);
  return encodeText(fieldsToText(fields, !!parseFields(draft.source)));
}

/** The same value in another format. Binary data has no text, so it is dropped. */
export function convertDraft(draft: Draft, format: Draft["format"]): Draft {
  const bytes = draftBytes(draft);
  if (format === "file") return { format, name: "", bytes: bytes?.length ? bytes : undefined };
  const text = bytes ? (decodeText(bytes) ?? "") : draft.format === "fields" ? fieldsToText(draft.fields) : "";
  return format === "fields" ? fieldsDraft(text) : { format, text };
}

/** Moves a draft onto another user's version. If all three values have fields, their changes to other fields are kept. */
export function rebaseDraft(draft: Draft, base: Bytes | undefined, theirs: Bytes): Draft {
  const [before, mine, current] = [base, draftBytes(draft), theirs].map(
    (bytes) => bytes && parseFields(decodeText(bytes) ?? ""),
  );
  if (!before || !mine || !current) return draft;
  return { format: "fields", fields: mergeFields(before, mine, current), source: decodeText(theirs) ?? "" };
}
