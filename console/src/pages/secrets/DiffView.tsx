import { useMemo } from "preact/hooks";
import { SafeText } from "../../components";
import { plural } from "../../lib/format";
import { type DiffLine, differsInLayout, diffValues } from "./diff";

const CONTEXT_LINES = 2;
const LINES_SHOWN_MAX = 2000;
const SIGNS = { same: "", removed: "−", added: "+" };

export const MASK = "••••••••••••";

/** The changes between two values. Fields that did not change stay masked. */
export function DiffView({ before, after }: { before: Uint8Array | undefined; after: Uint8Array }) {
  const lines = useMemo(() => diffValues(before, after), [before, after]);
  const hidesLayout = useMemo(() => lines[0]?.key !== undefined && !!before && differsInLayout(before, after), [lines]);
  const isNearChange = (index: number) =>
    lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some(({ kind }) => kind !== "same");
  // A number stands for that many unchanged lines.
  const rows: (DiffLine | number)[] = [];
  for (const [index, line] of lines.entries()) {
    const last = rows.at(-1);
    if (line.key !== undefined || isNearChange(index)) rows.push(line);
    else if (typeof last === "number") rows[rows.length - 1] = last + 1;
    else rows.push(1);
  }
  const hasUnterminatedChange = lines.some(({ kind, text }) => kind !== "same" && !text.endsWith("\n"));
  const omitted = rows.splice(LINES_SHOWN_MAX).length;
  return (
    <ul class="diff mono" aria-label="Changes">
      {rows.map((row) =>
        typeof row === "number" ? (
          <Gap text={plural(row, "unchanged line")} />
        ) : (
          <Line line={row} showsLineEnd={row.kind !== "same" && hasUnterminatedChange} />
        ),
      )}
      {omitted > 0 && <Gap text={`${plural(omitted, "more line")} not shown`} />}
      {hidesLayout && <Gap text="The order, spacing or escapes of the JSON text also differ" />}
    </ul>
  );
}

const Gap = ({ text }: { text: string }) => <li class="diff-gap muted">{text}</li>;

function Line({ line: { kind, key, text }, showsLineEnd }: { line: DiffLine; showsLineEnd: boolean }) {
  const isTextLine = key === undefined;
  // Indentation is not marked as invisible, and a line feed only if another changed line lacks one.
  const indent = isTextLine ? (/^[ \t]*(?=\S)/.exec(text)?.[0] ?? "") : "";
  const shown = isTextLine && !showsLineEnd ? text.replace(/\n$/, "") : text;
  return (
    <li class={kind}>
      <span class="diff-sign" aria-hidden="true">
        {SIGNS[kind]}
      </span>
      {kind !== "same" && <span class="visually-hidden">{kind} </span>}
      {!isTextLine && (
        <span class="diff-key">
          <SafeText text={key} />
        </span>
      )}
      <span class="grow">
        {kind === "same" && !isTextLine ? (
          MASK
        ) : (
          <span class="multiline">
            {indent}
            <SafeText text={shown.slice(indent.length)} multiline />
          </span>
        )}
      </span>
    </li>
  );
}
