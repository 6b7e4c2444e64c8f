// Who reads or polls the secrets that are about to be moved.

import { printedPath } from "../../api/names";
import { type Report, runReport } from "../../api/reports";
import type { SecretRef } from "../../api/secrets";
import { useSession } from "../../api/session";
import { Banner, Loading, SafeText } from "../../components";
import { formatNumber, plural, sentence } from "../../lib/format";
import { type Resource, useResource } from "../../lib/hooks";
import { CoverageWarnings } from "../audit/Coverage";
import { shortPrincipal } from "../audit/cells";
import { describeDay } from "../reports/ReportView";
import { filtersFor } from "../secret-tabs/selection";
import { secretPath } from "../secrets/paths";

const SHOWN_MAX = 20;

interface ConsumerRow {
  path: string;
  consumer: string;
  principal: string;
  last_used_day_ms: number;
}

/** One report for all of the secrets, which are in one mount. Its data is `undefined` without secrets. */
export function useOldNameUsers(secrets: readonly SecretRef[]): Resource<Report<ConsumerRow> | undefined> {
  const { can_audit, principal } = useSession().caller;
  return useResource(
    async (signal) => {
      const [first] = secrets;
      if (!first) return undefined;
      if (!can_audit) throw new Error("finding them needs the audit permission");
      let prefix = first.name;
      while (!secrets.every(({ name }) => name.startsWith(prefix))) prefix = prefix.replace(/[^/]*\/?$/, "");
      const { namespace, mount, secret } = filtersFor({ ...first, name: secrets.length > 1 ? `${prefix}*` : prefix });
      const report = await runReport<ConsumerRow>("consumers", { selection: { namespace, mount, secret } }, signal);
      const paths = new Set(secrets.map(secretPath));
      // This session's own reveals do not depend on a name.
      return { ...report, rows: report.rows.filter((row) => paths.has(row.path) && row.principal !== principal) };
    },
    [secrets],
  );
}

export function OldNameUsers({ users: { data, error, isLoading } }: { users: ReturnType<typeof useOldNameUsers> }) {
  if (isLoading) return <Loading rows={1} />;
  if (error) {
    return (
      <Banner tone="warning" title="It is unknown who still uses the old names">
        <SafeText text={sentence(error.message)} /> Readers of an old name get an error after the move.
      </Banner>
    );
  }
  if (!data) return null;
  const consumers = new Map<string, ConsumerRow[]>();
  for (const row of data.rows.toSorted((left, right) => right.last_used_day_ms - left.last_used_day_ms)) {
    if (!consumers.get(row.consumer)?.push(row)) consumers.set(row.consumer, [row]);
  }
  return (
    <>
      {consumers.size === 0 ? (
        <Banner>No read or poll of the old names is recorded, apart from your own.</Banner>
      ) : (
        <Banner tone="warning" title={`${plural(consumers.size, "consumer")} used the old names`}>
          They get an error until they use the new ones, which their policies must allow.
          <ul aria-label="Consumers">
            {[...consumers].slice(0, SHOWN_MAX).map(([consumer, rows]) => {
              const paths = [...new Set(rows.map(({ path }) => printedPath(path)))];
              const day = describeDay(rows[0]?.last_used_day_ms ?? 0)?.toLowerCase();
              const secrets = paths.length > 3 ? plural(paths.length, "secret") : paths.join(", ");
              return (
                <li>
                  <span class="medium">
                    <SafeText text={shortPrincipal(consumer)} />
                  </span>
                  : <SafeText text={`${secrets}; last used ${day}`} />
                </li>
              );
            })}
            {consumers.size > SHOWN_MAX && <li>And {formatNumber(consumers.size - SHOWN_MAX)} more.</li>}
          </ul>
        </Banner>
      )}
      <CoverageWarnings coverage={data.coverage} />
    </>
  );
}
