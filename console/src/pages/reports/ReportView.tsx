// What all reports share: their progress, their notes, and the download of their rows.

import { Download, RotateCw } from "lucide";
import type { ComponentChildren } from "preact";
import type { Report, RunningReport } from "../../api/reports";
import { Button, Card, ErrorState, Loading, SafeText } from "../../components";
import { download } from "../../lib/bytes";
import { formatTime, sentence, withLocalTimes } from "../../lib/format";
import { visibleText } from "../../lib/invisible";
import { NEEDS_AUDIT } from "../access/permissions";
import { CoverageWarnings, describeCoverage } from "../audit/Coverage";
import { type CsvCell, csvLine } from "../audit/csv";
import "./reports.css";

interface ReportViewProps<Row> {
  report: RunningReport<Row>;
  children: (report: Report<Row>) => ComponentChildren;
}

export function ReportView<Row>({ report: { data, error, progress, reload }, children }: ReportViewProps<Row>) {
  if (!data) {
    return (
      <Card flush>
        {!error && progress !== undefined && <Meter label="Progress of the report" fraction={progress} />}
        {error ? <ErrorState error={error} onRetry={reload} denied={NEEDS_AUDIT} /> : <Loading />}
      </Card>
    );
  }
  const notes = [
    data.coverage ? describeCoverage(data.coverage) : `As of ${formatTime(data.time_ms)}`,
    ...data.notices,
  ];
  return (
    <>
      <CoverageWarnings coverage={data.coverage} />
      {children(data)}
      <ul class="report-notes" aria-label="Notes on this report">
        {notes.map((note) => (
          <li>
            {withLocalTimes(visibleText(sentence(note)))
              .split("`")
              .map((part, index) => (index % 2 === 1 ? <code>{part}</code> : part))}
          </li>
        ))}
      </ul>
    </>
  );
}

export function Meter({ label, fraction, tone = "accent" }: { label: string; fraction: number; tone?: string }) {
  const percent = Math.round(Math.min(1, fraction) * 100);
  return (
    <div class="meter" data-tone={tone} role="progressbar" aria-label={label} aria-valuenow={percent}>
      <div style={{ width: `${percent}%` }} />
    </div>
  );
}

interface ReportActionsProps<Row> {
  name: string;
  report: RunningReport<Row>;
  rows: readonly Row[];
  /** The CLI's columns. */
  headings: string;
  cells: (row: Row) => CsvCell[];
}

export function ReportActions<Row>({ name, report, rows, headings, cells }: ReportActionsProps<Row>) {
  const save = () => download(`${name}.csv`, [headings.split(" "), ...rows.map(cells)].map(csvLine).join(""));
  return (
    <>
      <Button size="small" icon={RotateCw} isBusy={report.isLoading} label="Run again" onClick={report.reload} />
      <Button size="small" icon={Download} onClick={save}>
        CSV
      </Button>
    </>
  );
}

/** A time in UTC, to the second, as the CLI's reports have it. */
export const timeCell = (timeMs: number | null): string | undefined =>
  timeMs === null ? undefined : `${new Date(timeMs).toISOString().slice(0, 19)}Z`;

/** A day in UTC. Usage is recorded per day. */
export const dayCell = (timeMs: number | null): string | undefined => timeCell(timeMs)?.slice(0, 10);

/** `Today`, or the day. */
export const describeDay = (timeMs: number): string | undefined =>
  dayCell(timeMs) === dayCell(Date.now()) ? "Today" : dayCell(timeMs);

export const Path = ({ path }: { path: string }) => (
  <code>
    <SafeText text={path} />
  </code>
);
