// What happened to a secret, from the audit log.

import { History, ListFilter } from "lucide";
import { useState } from "preact/hooks";
import type { SecretRef } from "../../api/secrets";
import {
  Button,
  Card,
  Cli,
  EmptyState,
  ErrorBanner,
  ErrorState,
  Loading,
  SafeText,
  Segmented,
  Time,
} from "../../components";
import { href, setQuery, useRoute } from "../../lib/router";
import { command } from "../../lib/shell";
import { NEEDS_AUDIT } from "../access/permissions";
import { CoverageWarnings } from "../audit/Coverage";
import { EntryIcon, EntrySentence, hostOf } from "../audit/cells";
import { EntryDrawer } from "../audit/EntryDrawer";
import { type AuditEntry, decision, entryDetail, hasGaps } from "../audit/entry";
import { useAuditFeed } from "../audit/feed";
import { ALL_TIME, CHANGE_ACTIONS, type Filters, FULL_VIEW, toCliOptions, toSelection } from "../audit/filters";
import { describeEntry } from "../audit/sentence";
import { filtersFor } from "./selection";
import "./secret-tabs.css";

const VIEWS: { value: string; label: string; filters: Filters; empty: string }[] = [
  { value: "", label: "All", filters: { action: `get,${CHANGE_ACTIONS}` }, empty: "No reads or changes" },
  { value: "changes", label: "Changes", filters: { action: CHANGE_ACTIONS }, empty: "No changes" },
  { value: "reads", label: "Reads", filters: { action: "get" }, empty: "No one has read this secret" },
  { value: "denied", label: "Denied", filters: { outcome: "denied" }, empty: "No request was denied" },
];

export function HistoryTab(secret: SecretRef & { info?: { updated_ms: number } | undefined }) {
  const shown = useRoute().query.get("show");
  const view = VIEWS.find(({ value }) => value === shown) ?? VIEWS[0];
  const filters = { ...filtersFor(secret), ...view?.filters };
  const feed = useAuditFeed(() => toSelection(filters, Date.now()), [filters, secret.info?.updated_ms]);
  const [opened, setOpened] = useState<AuditEntry>();
  // A search reads a name with `*` as a pattern.
  const isAboutSecret = ({ secret: name, paths }: AuditEntry) =>
    !secret.name.includes("*") || name === secret.name || paths?.some((path) => path.endsWith(`/${secret.name}`));
  const entries = feed.entries?.filter(isAboutSecret);
  return (
    <>
      <CoverageWarnings coverage={feed.coverage} />
      <div class="row wrap">
        <Segmented label="Show" value={view?.value ?? ""} options={VIEWS} onValue={(show) => setQuery({ show })} />
        <span class="grow" />
        <Button icon={ListFilter} href={href("/audit", { ...filters, view: FULL_VIEW.id, since: ALL_TIME })}>
          Open in Audit
        </Button>
      </div>
      <Card flush footer={<Cli command={command("conclave", "audit", "list", toCliOptions(filters))} />}>
        {!entries && feed.error && <ErrorState error={feed.error} onRetry={feed.reload} denied={NEEDS_AUDIT} />}
        {!entries?.length && feed.isLoading && <Loading />}
        {entries?.length === 0 && !feed.isLoading && !feed.next && (
          <EmptyState
            icon={History}
            title={hasGaps(feed.coverage) ? "No entry found, but some may be missing" : view?.empty}
          >
            This covers the part of the audit log that is retained.
          </EmptyState>
        )}
        {!!entries?.length && (
          <ol class="timeline" aria-label="Activity">
            {entries.map((entry) => (
              <Event key={entry.id} entry={entry} onOpen={() => setOpened(entry)} />
            ))}
          </ol>
        )}
        {feed.next && (
          <div class="timeline-more">
            <Button size="small" isBusy={feed.isLoading} onClick={feed.loadOlder}>
              Load older entries
            </Button>
          </div>
        )}
      </Card>
      {entries && <ErrorBanner error={feed.error} />}
      {opened && <EntryDrawer entry={opened} onClose={() => setOpened(undefined)} />}
    </>
  );
}

function Event({ entry, onOpen }: { entry: AuditEntry; onOpen: () => void }) {
  const note = entry.error ? entryDetail(entry) : describeEntry(entry, true).note;
  const facts = [note, decision(entry), entry.api && `${entry.api} API`, entry.remote && hostOf(entry.remote)];
  return (
    <li>
      <button type="button" onClick={onOpen}>
        <EntryIcon entry={entry} />
        <span class="grow">
          <EntrySentence entry={entry} isSecretKnown />
          <span class="timeline-facts muted small">
            <SafeText text={facts.filter(Boolean).join(" · ")} />
          </span>
        </span>
        <span class="muted small">
          <Time ms={entry.time_ms} />
        </span>
      </button>
    </li>
  );
}
