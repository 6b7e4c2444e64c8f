// A policy editor: a transparent textarea over a highlighted copy of its text, with line numbers.

import type { Ref } from "preact";
import { useMemo } from "preact/hooks";
import { keepLineEndings, withLineFeeds } from "../../lib/lineEndings";

/** Longer texts are not highlighted, so that typing stays fast. */
const HIGHLIGHTED_LENGTH_MAX = 50_000;
const LINES_MIN = 14;
const TOKEN = /(#.*|\/\/.*|\/\*[\s\S]*?\*\/)|("(?:[^"\\\n]|\\.)*")|(\bpath\b)|([\w-]+)(?=\s*=)/g;
const TOKEN_CLASSES = ["comment", "string", "keyword", "name"];

interface CodeEditorProps {
  label: string;
  value: string;
  /** Without it, the text is read-only. */
  onValue: ((value: string) => void) | undefined;
  /** The line with an error, from 1. */
  errorLine: number | undefined;
  /** The ID of the element that describes the error. */
  describedBy: string;
  textArea: Ref<HTMLTextAreaElement>;
}

export function CodeEditor({ label, value, onValue, errorLine, describedBy, textArea }: CodeEditorProps) {
  const shown = withLineFeeds(value);
  const highlighted = useMemo(() => highlight(shown), [shown]);
  const lineCount = shown.split("\n").length;
  const numbers = useMemo(() => Array.from({ length: lineCount }, (_, index) => index + 1).join("\n"), [lineCount]);
  return (
    <div
      class="editor mono"
      style={{ "--lines": String(Math.max(lineCount, LINES_MIN)), "--error-line": String(errorLine ?? 0) }}
    >
      <div class="editor-sheet">
        {errorLine !== undefined && <div class="editor-error" data-line={errorLine} />}
        <pre class="editor-numbers" aria-hidden="true">
          {numbers}
        </pre>
        <div class="editor-text">
          <pre aria-hidden="true">{highlighted}</pre>
          <textarea
            ref={textArea}
            aria-label={label}
            aria-invalid={errorLine !== undefined}
            aria-describedby={describedBy}
            value={shown}
            readOnly={!onValue}
            wrap="off"
            spellcheck={false}
            autocomplete="off"
            autocapitalize="off"
            onInput={({ currentTarget }) => onValue?.(keepLineEndings(value, currentTarget.value))}
            // The editor grows with its text. Until it has, the browser scrolls the textarea away from its copy.
            onScroll={({ currentTarget }) => currentTarget.scrollTo(0, 0)}
          />
        </div>
      </div>
    </div>
  );
}

function highlight(text: string) {
  if (text.length > HIGHLIGHTED_LENGTH_MAX) return text;
  let end = 0;
  const parts = [...text.matchAll(TOKEN)].flatMap((match) => {
    const before = text.slice(end, match.index);
    end = match.index + match[0].length;
    return [before, <span class={`token-${TOKEN_CLASSES[match.slice(1).findIndex(Boolean)]}`}>{match[0]}</span>];
  });
  return [...parts, text.slice(end)];
}

/** Puts the caret at a line and column, which start at 1. Columns count code points. */
export function moveCaret(textArea: HTMLTextAreaElement, line: number, column: number): void {
  const lines = textArea.value.split("\n");
  const before = [...lines.slice(0, line - 1), [...(lines[line - 1] ?? "")].slice(0, column - 1).join("")];
  const offset = before.join("\n").length;
  textArea.focus({ preventScroll: true });
  textArea.setSelectionRange(offset, offset);
  textArea.closest(".editor")?.querySelector(".editor-error")?.scrollIntoView({ block: "nearest" });
}
