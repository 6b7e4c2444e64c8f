// Effective access, and who gains and loses by a change. The node evaluates both with the ACLs that authorize requests.

import { vault } from "../../api/client";
import type { AccessChange, AccessChanges, EffectiveAccess, EffectiveRow } from "../../api/tasks";
import { Badge, Banner, Card, SafeText, type Tone } from "../../components";
import { formatNumber } from "../../lib/format";
import { toError } from "../../lib/hooks";
import { Code, Notices, Sentence } from "./text";

const NAMES_SHOWN = 20;

function Operations({ row, none }: { row: EffectiveRow; none: string }) {
  return (
    <>
      <Code text={row.name} />
      <span class="muted small">{row.operations.join(", ") || none}</span>
      {row.is_conditional && <Badge>With conditions</Badge>}
    </>
  );
}

/** `access` is absent if an older node responded. */
export function EffectiveCard({ access }: { access: EffectiveAccess | undefined }) {
  const { rows, unknown = [] } = access ?? {};
  return (
    <Card
      flush
      title="Effective access"
      description="What all policies together allow. The most specific line applies."
    >
      <ul class="line-list" aria-label="Effective access">
        {!rows?.length && <li class="line muted">{rows && unknown.length === 0 ? "None." : "Unknown."}</li>}
        {rows?.map((row) => (
          <li class="line">
            <span class="row wrap">
              <Operations row={row} none="no access" />
            </span>
          </li>
        ))}
        {unknown.map((text) => (
          <li class="line small">
            <Badge tone="warning">Unknown</Badge>
            <Sentence text={text} />
          </li>
        ))}
      </ul>
    </Card>
  );
}

/** Evaluates a change of a group or policy. It does not fail, because that would block a change that is allowed. */
export function previewChange(
  namespace: string,
  query: { group: object } | { policy: { name: string; text: string } },
  signal?: AbortSignal,
): Promise<AccessChanges> {
  return vault<{ data: AccessChanges }>("sys/internal/ui/access-changes", { namespace, body: { query }, signal }).then(
    ({ data }) => data,
    (error) => ({ changes: [], unknown: [toError(error).message] }),
  );
}

function describeHolders({ who }: AccessChange): string {
  const names = who.slice(0, NAMES_SHOWN).map(({ kind, name }) => (kind === "group" ? `Members of ${name}` : name));
  return names.join(", ") + (who.length > NAMES_SHOWN ? ` and ${formatNumber(who.length - NAMES_SHOWN)} more` : "");
}

export function GainsAndLosses({ preview }: { preview: AccessChanges | undefined }) {
  if (!preview) return null;
  const { changes, at_end_dates = [], unknown } = preview;
  const line = (label: string, tone: Tone) => (row: EffectiveRow) => (
    <span class="row wrap">
      {row.operations.length > 0 ? <Badge tone={tone}>{label}</Badge> : <Badge>Except</Badge>}
      <Operations row={row} none="" />
    </span>
  );
  return (
    <>
      {changes.some(({ widens }) => widens) && (
        <Banner tone="warning" title="This widens access">
          A rule that denied or narrowed access no longer applies.
        </Banner>
      )}
      {at_end_dates.map((change) => (
        <Banner tone="warning" title="The end date widens access">
          <div class="stack tight">
            <SafeText text={describeHolders(change)} />
            {change.gains.map(line("Then gains", "warning"))}
          </div>
        </Banner>
      ))}
      <Notices title="Not every gain or loss is known" items={unknown} />
      {changes.length > 0 && (
        <Card flush title="Who gains and who loses">
          <ul class="line-list" aria-label="Gains and losses">
            {changes.map((change) => (
              <li class="line">
                <div class="stack tight grow">
                  <span class="medium breakable">
                    <SafeText text={describeHolders(change)} />
                  </span>
                  {change.gains.map(line("Gains", change.widens ? "warning" : "success"))}
                  {change.loses.map(line("Loses", "danger"))}
                </div>
              </li>
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}
