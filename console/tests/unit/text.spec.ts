// Text that users control, in commands and on the screen.

import { execFileSync } from "node:child_process";
import { expect, test } from "@playwright/test";
import { formatDuration, formatRelative, parseDuration } from "../../src/lib/format";
import { visibleText } from "../../src/lib/invisible";
import { keepLineEndings, withLineFeeds } from "../../src/lib/lineEndings";
import { command } from "../../src/lib/shell";
import { Random } from "../support/random";

test("bash reads every quoted argument back unchanged", () => {
  const random = new Random();
  const words = Array.from({ length: 1000 }, () => random.text());
  const line = command("printf", "%s\\0", words);
  expect(visibleText(line)).toBe(line);
  expect(execFileSync("bash", ["-c", line], { encoding: "utf8" }).split("\0").slice(0, -1)).toEqual(words);
});

test("invisible characters are spelled out", () => {
  expect(visibleText(" a b\u200b\u202e\u00a0\u3164é😀\n")).toBe("<·>a b<U+200B><U+202E><U+00A0><U+3164>é😀<\\n>");
});

test("durations are read as they are written", () => {
  for (const text of ["45s", "1h 30m", "90d", "1d 2h 3m 4s"])
    expect(formatDuration(parseDuration(text) ?? 0, 4)).toBe(text);
  for (const text of ["", "5", "1y", "-1h", "1.5h", "5ms"]) expect(parseDuration(text), text).toBeUndefined();
});

test("the time until an expiry is not rounded down to whole days", () => {
  const hourMs = 3_600_000;
  const shown = [48 * hourMs - 900, 36 * hourMs, hourMs - 900, 20_000, -47 * hourMs].map((ms) => formatRelative(ms, 0));
  expect(shown).toEqual(["in 2d", "in 1d 12h", "in 1h", "in 20s", "1d ago"]);
});

test("an edit in a textarea keeps the line endings around it", () => {
  expect(keepLineEndings("a\r\nb\r\n", "a\nB\nc\n")).toBe("a\r\nB\r\nc\r\n");
  expect(keepLineEndings("a\rb\nc\r\n", "a\nB\nc\n")).toBe("a\rB\nc\r\n");
  const random = new Random();
  for (let round = 0; round < 1000; round++) {
    const [original = "", typed = ""] = ["a\r\n", "a\n"].map((alphabet) => random.sample([...alphabet], 7).join(""));
    expect(keepLineEndings(original, withLineFeeds(original))).toBe(original);
    expect(withLineFeeds(keepLineEndings(original, typed))).toBe(typed);
  }
});
