// Says what a search or report covers, and what is missing from it.

import { Banner, SafeText } from "../../components";
import { formatTime, sentence, withLocalTimes } from "../../lib/format";
import { type Coverage, type Gap, otherGaps } from "./entry";

export function CoverageWarnings({ coverage }: { coverage: Coverage | undefined }) {
  if (!coverage) return null;
  return (
    <>
      {coverage.pruned.map(({ since_ms, until_ms }) => (
        <Banner key={since_ms} tone="warning" title="This result is incomplete">
          Entries {since_ms !== null && `from ${formatTime(since_ms)} `}up to {formatTime(until_ms)} were pruned and are
          not in a readable archive.
        </Banner>
      ))}
      {coverage.identities_since_ms !== undefined && (
        <Banner tone="warning">
          Entries before {formatTime(coverage.identities_since_ms)} may name no identity. Search for those by principal.
        </Banner>
      )}
      <GapsAndNotices gaps={otherGaps(coverage)} notices={coverage.notices} />
    </>
  );
}

/** A warning with the gaps, and the notices that do not repeat one. */
export function GapsAndNotices({ gaps, notices }: { gaps: readonly Gap[]; notices: readonly string[] }) {
  return (
    <>
      {gaps.length > 0 && (
        <Banner tone="warning" title="This result may be incomplete">
          {gaps.map(({ text }) => (
            <p>
              <SafeText text={withLocalTimes(sentence(text))} />
            </p>
          ))}
        </Banner>
      )}
      <Notices notices={notices.filter((notice) => gaps.every(({ text }) => text !== notice))} />
    </>
  );
}

export function Notices({ notices }: { notices: readonly string[] }) {
  if (notices.length === 0) return null;
  return (
    <Banner>
      {notices.map((notice) => (
        <p>
          <SafeText text={sentence(notice)} />
        </p>
      ))}
    </Banner>
  );
}

/** Such as `Covers 2026-01-30 12:00:00 to 2026-01-31 12:00:00`. */
export function describeCoverage(coverage: Coverage, isLive = false): string {
  const { since_ms, until_ms, is_archive_used } = coverage;
  if (since_ms >= until_ms) return "The audit log has no entries from this period";
  const source = is_archive_used ? ", partly from the archive" : "";
  const exception = otherGaps(coverage).length > 0 ? ", with gaps" : "";
  return `Covers ${formatTime(since_ms)} to ${isLive ? "now" : formatTime(until_ms)}${source}${exception}`;
}
