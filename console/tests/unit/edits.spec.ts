// An edit changes only what the user edited, and one that breaks an object is noticed.

import { expect, test } from "@playwright/test";
import { decodeText, encodeText } from "../../src/lib/bytes";
import { differsInLayout } from "../../src/pages/secrets/diff";
import { convertDraft, draftBytes, draftOf, lostFieldsProblem, rebaseDraft } from "../../src/pages/secrets/draft";
import { parseFields, replaceFields, type SecretField } from "../../src/pages/secrets/fields";
import { objectProblem } from "../../src/pages/secrets/objectSyntax";
import { formatTags, parseTags } from "../../src/pages/secrets/tags";
import { Random } from "../support/random";

const FILE = '{\n  "url": "a\\/\\u00e9",\n  "p\\u0061ss" : "old",\n  "list": [ 1.0 ]\n}\n';

const field = (key: string, text: string): SecretField => ({ key, text, isJson: false });

function edited(source: string, edit: (fields: SecretField[]) => SecretField[]): string | undefined {
  const draft = draftOf(encodeText(source));
  if (draft.format !== "fields") throw new Error("the value has no fields");
  return decodeText(draftBytes({ ...draft, fields: edit(draft.fields) }) ?? new Uint8Array([0xff]));
}

test("changing, renaming, adding or removing a field replaces only its text", () => {
  expect(edited(FILE, (fields) => fields.with(1, field("pass", "new")))).toBe(FILE.replace("old", "new"));
  expect(edited(FILE, (fields) => fields.with(0, field("uri", "a/é")))).toBe(FILE.replace("url", "uri"));
  expect(edited(FILE, (fields) => [...fields, field("a", "b")])).toBe(FILE.replace("]", '],\n  "a": "b"'));
  expect(edited(FILE, (fields) => fields.slice(1))).toBe(FILE.replace(/"url.*\n {2}/, ""));
  expect(edited(FILE, (fields) => fields.slice(0, 2))).toBe(FILE.replace(/,\n {2}"list.*/, ""));
  expect(edited('{\n\t"a": 1\n}', (fields) => [...fields, field("b", "")])).toBe('{\n\t"a": 1,\n\t"b": ""\n}');
  expect(edited(" { }\n", () => [field("value", "$&")])).toBe(' {"value":"$&"}\n');
});

test("any object takes any fields, and keeps its text with its own", () => {
  const random = new Random();
  const randomObject = () => {
    const values = random.sample([random.text(), null, -1.5, [random.text(), {}], { [random.text()]: [] }], 5);
    return JSON.stringify(Object.fromEntries(values.map((value) => [random.text(), value])), null, random.below(3));
  };
  for (let round = 0; round < 500; round++) {
    const [source, other] = [randomObject(), randomObject()];
    const [own = [], others = []] = [parseFields(source), parseFields(other)];
    expect(replaceFields(source, own)).toBe(source);
    expect(parseFields(replaceFields(source, others))).toEqual(others);
    expect(parseFields(replaceFields(source, own.toReversed()))).toEqual(own.toReversed());
  }
});

test("rebasing keeps the other writer's formatting", () => {
  const mine = draftOf(encodeText('{"pass":"new"}'));
  const rebased = rebaseDraft(mine, encodeText('{"pass":"old"}'), encodeText(FILE));
  expect(draftBytes(rebased)).toEqual(encodeText(FILE.replace("old", "new")));
});

test("binary data survives a look at the other formats", () => {
  const bytes = new Uint8Array([0, 255]);
  let draft = draftOf(bytes);
  for (const format of ["text", "fields", "text", "file"] as const) {
    draft = convertDraft(draft, format);
    expect(draftBytes(draft)).toEqual(bytes);
  }
});

test("a change of layout next to a changed field is reported", () => {
  const differs = (after: string) => differsInLayout(encodeText('{"a": 1, "b": 2}'), encodeText(after));
  expect(['{"a": 3, "b": 2}', '{"a":3,"b":2}', '{"b": 2, "a": 3}'].map(differs)).toEqual([false, true, true]);
});

test("a syntax error has a position", () => {
  expect(objectProblem('{\n "a": 1,\n}')).toBe("Line 3, column 1: expected a field name in double quotes");
  expect(objectProblem('{"a":{"b":1,"b":2}}')).toBe("Line 1, column 13: another field has this name");
  expect(objectProblem('{"a":"\\ud800"}')).toContain("surrogate");
  const nested = (depth: number) => `${'{"a":'.repeat(depth)}1${"}".repeat(depth)}`;
  expect([objectProblem(nested(128)), objectProblem(nested(129))]).toEqual([undefined, expect.any(String)]);
});

test("the syntax check agrees with JSON.parse", () => {
  const random = new Random();
  const valid = '{"key": [1.5e3, true, null, {}], "other":"\\n\\u0041", "n": -0}';
  for (let round = 0; round < 2000; round++) {
    const typo = random.sample([...'{}[],:"\\ \n0.e-'], 2);
    const text = [...valid].toSpliced(1 + random.below(valid.length), random.below(2), ...typo).join("");
    expect(objectProblem(text) === undefined, text).toBe(parseFields(text) !== undefined);
  }
});

test("only a value that had fields, or newly looks like an object, needs to be valid", () => {
  const hasProblem = (base: string | undefined, text: string) =>
    !!lostFieldsProblem(base === undefined ? undefined : encodeText(base), encodeText(text));
  expect([hasProblem("{}", "plain"), hasProblem("{}", "[]"), hasProblem(undefined, "{,}")]).not.toContain(false);
  expect([hasProblem("a", "b"), hasProblem("{{a}}", "{{b}}"), hasProblem(undefined, "a")]).not.toContain(true);
});

test("any tags are read as they are written", () => {
  const random = new Random();
  for (let round = 0; round < 500; round++) {
    const tags = random.sample([random.text(), random.text(), "a,b", ' "c" '], 4);
    expect(parseTags(formatTags(tags))).toEqual(tags);
  }
  expect([parseTags(" a ,, b,"), parseTags('a, "b')]).toEqual([["a", "b"], undefined]);
});
