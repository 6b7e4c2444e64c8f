// Who changed what: all changes, those of one object, or one change in full. No secret's value is read without a click.

import { History, Undo2, X } from "lucide";
import { useMemo, useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import type { HistoryChange, HistoryPage as Loaded } from "../../api/history";
import { mountPath, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import {
  Async,
  Badge,
  Banner,
  Button,
  Card,
  EmptyState,
  ErrorBanner,
  Page,
  SafeText,
  Select,
  Time,
} from "../../components";
import { formatNumber, plural, sentence, withLocalTimes } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { href, navigate, setQuery, useRoute } from "../../lib/router";
import { Expandable } from "../tasks/report";
import { loadMore } from "./changes";
import { EventView } from "./EventView";
import { ANY_KIND, describeSelection, type Filters, historyCommand, readFilters, toQuery } from "./filters";
import { UndoDialog } from "./UndoDialog";
import "./history.css";

/** The events that a list shows of each change, and that a change's own page adds at a time. */
const [EVENTS_LISTED, EVENTS_PER_STEP] = [10, 200];

const PERIODS = {
  "": "All time",
  "1h": "Last hour",
  "24h": "Last 24 hours",
  "7d": "Last 7 days",
  "30d": "Last 30 days",
};

const KINDS = {
  [ANY_KIND]: "All configuration",
  policy: "Policies",
  role: "Roles",
  group: "Groups",
  person: "People",
  user: "Users",
  mount: "Mounts",
  namespace: "Namespaces",
};

export function HistoryPage() {
  const filters = readFilters(useRoute().query);
  const [undone, setUndone] = useState<string>();
  const [undoCount, setUndoCount] = useState(0);
  return (
    <Page
      title={filters.change ? `Change ${filters.change}` : "History"}
      breadcrumbs={filters.change ? [{ label: "History", href: href("/history") }] : undefined}
      description={!filters.change && "Every change of a secret or of the configuration, with its author."}
      cli={[{ label: "Show these changes", command: historyCommand(filters) }]}
    >
      <FilterBar filters={filters} />
      <Changes key={JSON.stringify([filters, undoCount])} filters={filters} onUndo={setUndone} />
      {undone && (
        <UndoDialog
          change={undone}
          filters={filters}
          onChanged={() => setUndoCount((count) => count + 1)}
          onClose={() => setUndone(undefined)}
        />
      )}
    </Page>
  );
}

function FilterBar({ filters }: { filters: Filters }) {
  const { change, since = "", kind, mount, name, secret, prefix } = filters;
  const own = useSession().caller.token?.namespace ?? "";
  const { namespace = kind || mount ? "" : own } = filters;
  const mounts = useMounts().filter(({ kv_version }) => kv_version);
  const inNamespace = namespace ? ` in ${namespace}` : "";
  const scopes = [
    { label: "Everything", query: {} },
    ...Object.entries(KINDS).map(([kind, label]) => ({ label: label + inNamespace, query: { kind, namespace } })),
    ...mounts.map((kv) => ({
      label: `Secrets in ${mountPath(kv)}`,
      query: { mount: kv.path, namespace: kv.namespace },
    })),
  ].map(({ label, query }) => ({ label, value: href("/history", { ...query, since }) }));
  const current = href("/history", { kind, mount, namespace: filters.namespace, since });
  const selection = describeSelection(filters);
  const isChoice = !change && !name && !secret && !prefix && scopes.some(({ value }) => value === current);
  if (change && !selection) return null;
  const periods = Object.entries({ ...PERIODS, ...(!(since in PERIODS) && { [since]: `Since ${since}` }) });
  return (
    <div class="row wrap history-filters">
      {isChoice ? (
        <Select label="Objects" value={current} options={scopes} onValue={navigate} />
      ) : (
        <span class="row history-selection">
          <span class="truncate">
            <span class="muted">Only </span>
            <SafeText text={selection ?? ""} />
          </span>
          <Button
            variant="ghost"
            size="small"
            icon={X}
            label="Show all objects"
            href={href("/history", { change, since })}
          />
        </span>
      )}
      {!change && (
        <Select
          label="Period"
          value={since}
          options={periods.map(([value, label]) => ({ value, label }))}
          onValue={(chosen) => setQuery({ since: chosen })}
        />
      )}
    </div>
  );
}

function Changes({ filters, onUndo }: { filters: Filters; onUndo: (change: string) => void }) {
  // Later pages continue the same period, although an age such as `1h` moves.
  const query = useMemo(
    async () => ({ ...toQuery(filters), events_per_change: filters.change ? undefined : EVENTS_LISTED }),
    [],
  );
  const history = useResource(async (signal) => loadMore(await query, undefined, signal), []);
  const older = useAction(async () => {
    const loaded = await loadMore(await query, history.data);
    history.update(() => loaded);
  });
  const { changes = [], gaps = [], next, is_restricted } = history.data ?? {};
  if (hasStatus(history.error, 404)) {
    return (
      <Card flush>
        <EmptyState icon={History} title="No history here">
          <SafeText text={sentence(history.error.message)} /> The object's mount may be gone, or the node may run an
          older version.
        </EmptyState>
      </Card>
    );
  }
  return (
    <>
      <Gaps gaps={gaps} />
      {is_restricted && (
        <Banner>
          Without the audit permission, you see only objects that you may read, and no author but yourself.
        </Banner>
      )}
      <Card flush>
        <Async resource={history}>
          {() =>
            changes.length === 0 ? (
              <EmptyState
                icon={History}
                title={next ? "None found so far" : filters.change ? "No such change" : "No changes"}
              >
                {next ? "Older history has not been searched yet." : "History has none that you may see."}
              </EmptyState>
            ) : (
              <ul class="line-list" aria-label="History">
                {changes.map((change, index) => (
                  <ChangeView
                    key={change.id}
                    change={change}
                    filters={filters}
                    mayContinue={!!next && index === changes.length - 1}
                    onUndo={() => onUndo(change.id)}
                  />
                ))}
              </ul>
            )
          }
        </Async>
        {next && (
          <div class="timeline-more">
            <Button size="small" isBusy={older.isRunning} onClick={older.run}>
              {filters.change ? "Search for older steps" : "Load older changes"}
            </Button>
          </div>
        )}
      </Card>
      <ErrorBanner error={older.error} />
    </>
  );
}

function Gaps({ gaps }: Pick<Loaded, "gaps">) {
  if (gaps.length === 0) return null;
  return (
    <Banner tone="warning" title="History has gaps">
      {gaps.map(({ message }) => (
        <p>
          <SafeText text={withLocalTimes(sentence(message))} />
        </p>
      ))}
    </Banner>
  );
}

interface ChangeProps {
  change: HistoryChange;
  filters: Filters;
  /** Whether older pages can have more of its events. */
  mayContinue: boolean;
  onUndo: () => void;
}

function ChangeView({ change, filters, mayContinue, onUndo }: ChangeProps) {
  const { id, time_ms, title, author, events, event_count } = change;
  const isOwnPage = !!filters.change;
  const [shownCount, setShownCount] = useState(isOwnPage ? EVENTS_PER_STEP : EVENTS_LISTED);
  const [newest, shown] = [events[0], events.slice(0, shownCount)];
  const restCount = event_count - shown.length;
  const summary = (
    <>
      <span class="grow change-summary">
        <span>
          <span class="medium">
            <SafeText text={newest?.subject ?? ""} />
          </span>{" "}
          <SafeText text={newest?.summary ?? ""} />
          {event_count > 1 && (
            <span class="muted">
              , and {mayContinue && "at least "}
              {formatNumber(event_count - 1)} more
            </span>
          )}
        </span>
        <span class="row wrap muted small">
          <SafeText text={author?.name ?? "Author not shown"} />
          {title && (
            <Badge>
              <SafeText text={title} />
            </Badge>
          )}
        </span>
      </span>
      <span class="muted small">
        <Time ms={time_ms} />
      </span>
    </>
  );
  const ownHref = href("/history", { ...filters, since: undefined, change: id });
  return (
    <li>
      <Expandable summary={summary} isOpen={isOwnPage || undefined}>
        <div class="row wrap">
          <span class="event-text muted small">
            <Time ms={time_ms} exact />
            {[author?.api && `${author.api} API`, author?.remote].map(
              (fact) => fact && [" · ", <SafeText text={fact} />],
            )}
            {" · "}
            <a class="link mono" href={ownHref}>
              {id}
            </a>
          </span>
          <Button size="small" icon={Undo2} onClick={onUndo}>
            Undo
          </Button>
        </div>
        <ul class="review-list" aria-label="Steps">
          {shown.map((event) => (
            <EventView event={event} />
          ))}
        </ul>
        {restCount > 0 && (
          <div>
            <Button
              size="small"
              {...(isOwnPage ? { onClick: () => setShownCount(shownCount + EVENTS_PER_STEP) } : { href: ownHref })}
            >
              Show {plural(isOwnPage ? Math.min(restCount, EVENTS_PER_STEP) : restCount, "more step")}
            </Button>
          </div>
        )}
      </Expandable>
    </li>
  );
}
