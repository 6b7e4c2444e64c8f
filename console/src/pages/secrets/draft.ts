// A value while it is edited as fields, as text or as a file.

import { type Bytes, decodeText, encodeText } from "../../lib/bytes";
import {
  fieldProblem,
  fieldsToText,
  mergeFields,
  parseFields,
  replaceFields,
  type SecretField,
  textToFields,
} from "./fields";
import { objectProblem } from "./objectSyntax";

/** `binary` is a value that has no text. It remains the draft's value while nothing is typed. */
export type Draft =
  /** `source` is the text that the fields came from. Only the parts of it that they change are replaced. */
  | { format: "fields"; fields: SecretField[]; source: string; binary?: Bytes | undefined }
  | { format: "text"; text: string; binary?: Bytes | undefined }
  | { format: "file"; name: string; bytes: Bytes | undefined };

/** A draft in the format that suits the value. */
export function draftOf(bytes: Bytes | undefined): Draft {
  const text = bytes ? decodeText(bytes) : "";
  if (text === undefined) return { format: "file", name: "", bytes };
  // The fields editor takes an empty name for a missing one.
  const suitsFields = !bytes || parseFields(text)?.every(({ key }) => key !== "");
  return suitsFields ? fieldsDraft(text) : { format: "text", text };
}

function fieldsDraft(source: string, binary?: Bytes): Draft {
  return { format: "fields", fields: textToFields(source), source, binary };
}

/** The draft's value. `undefined` while it has no file, or a field has a problem. */
export function draftBytes(draft: Draft): Bytes | undefined {
  if (draft.format === "file") return draft.bytes;
  if (draft.format === "text") return (draft.text === "" && draft.binary) || encodeText(draft.text);
  if (JSON.stringify(draft.fields) === JSON.stringify(textToFields(draft.source))) {
    return draft.binary ?? encodeText(draft.source);
  }
  const fields = draft.fields.filter(({ key, text }) => key || text);
  if (fields.some((_, index) => fieldProblem(fields, index))) return undefined;
  // A value without a name is the whole secret.
  const [only] = fields;
  if (fields.length === 1 && only?.key === "") return encodeText(only.text);
  return encodeText(replaceFields(draft.source, fields));
}

/** The same value in another format. */
export function convertDraft(draft: Draft, format: Draft["format"]): Draft {
  const bytes = draftBytes(draft);
  if (format === "file") return { format, name: "", bytes: bytes?.length ? bytes : undefined };
  const text = bytes ? (decodeText(bytes) ?? "") : draft.format === "fields" ? fieldsToText(draft.fields) : "";
  const binary = bytes?.length && text === "" ? bytes : undefined;
  return format === "fields" ? fieldsDraft(text, binary) : { format, text, binary };
}

/**
 * Why Vault clients would get no fields from `bytes`, although the user probably expects some: `base` had fields, or the
 * text is new and starts like an object.
 */
export function lostFieldsProblem(base: Bytes | undefined, bytes: Bytes): string | undefined {
  const [before, text] = [base && decodeText(base), decodeText(bytes)];
  const hadFields = before !== undefined && !objectProblem(before);
  if (!hadFields && (!startsLikeObject(text) || startsLikeObject(before))) return undefined;
  return text === undefined ? "It is binary data" : objectProblem(text);
}

const startsLikeObject = (text = "") => /^\s*\{/.test(text);

/** Moves a draft onto another user's version. If all three values have fields, their changes to other fields are kept. */
export function rebaseDraft(draft: Draft, base: Bytes | undefined, theirs: Bytes): Draft {
  const [before, mine, current] = [base, draftBytes(draft), theirs].map(
    (bytes) => bytes && parseFields(decodeText(bytes) ?? ""),
  );
  if (!before || !mine || !current) return draft;
  return { format: "fields", fields: mergeFields(before, mine, current), source: decodeText(theirs) ?? "" };
}
