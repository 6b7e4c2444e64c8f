// What a task will do, what it did, and why it failed.

import { ChevronRight } from "lucide";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { ApiError } from "../../api/errors";
import { failureOf, type SetupStatus, type Step, type TaskReport } from "../../api/tasks";
import { Badge, Banner, Button, Card, Denied, ErrorState, Icon, Loading, type Tone } from "../../components";
import { plural, sentence } from "../../lib/format";
import type { Resource } from "../../lib/hooks";
import { Code, CodeBlock, Sentence } from "./text";

const OUTCOMES: Record<Step["outcome"], [planned: string, done: string, tone: Tone]> = {
  created: ["Create", "Created", "success"],
  updated: ["Update", "Updated", "accent"],
  deleted: ["Delete", "Deleted", "danger"],
  unchanged: ["Keep", "Unchanged", "neutral"],
};

export const changeCount = ({ steps }: TaskReport) => steps.filter(({ outcome }) => outcome !== "unchanged").length;

export const describeChanges = (report: TaskReport): string =>
  changeCount(report) === 0 ? "No changes" : plural(changeCount(report), "change");

const capitalize = (noun: string) => sentence(noun).slice(0, -1);

function ObjectLine({ badge, kind, path }: { badge: ComponentChildren; kind: string; path: string }) {
  return (
    <>
      <span class="object-badge">{badge}</span>
      <span class="object-name">
        <span class="medium">{capitalize(kind)}</span>
        <span class="muted">
          <Code text={path} />
        </span>
      </span>
    </>
  );
}

/** The objects of a task. In a dry run, each opens to show the fields that are written. */
export function Steps({ steps, isPlan }: { steps: readonly Step[]; isPlan: boolean }) {
  return (
    <ul class="line-list" aria-label={isPlan ? "Planned changes" : "Changes made"}>
      {steps.map(({ kind, path, outcome, data }) => {
        const [planned, done, tone] = OUTCOMES[outcome];
        const line = (
          <ObjectLine badge={<Badge tone={tone}>{isPlan ? planned : done}</Badge>} kind={kind} path={path} />
        );
        return (
          <li>
            {data ? (
              <Expandable summary={line}>
                <CodeBlock text={describeData(data)} />
              </Expandable>
            ) : (
              <div class="line">{line}</div>
            )}
          </li>
        );
      })}
    </ul>
  );
}

function describeData({ policy, ...fields }: Record<string, unknown>): string {
  if (typeof policy !== "string") return JSON.stringify({ policy, ...fields }, null, 2);
  return Object.keys(fields).length === 0 ? policy.trim() : `${policy.trim()}\n\n${JSON.stringify(fields, null, 2)}`;
}

export function Expandable(props: { summary: ComponentChildren; isOpen?: boolean; children: ComponentChildren }) {
  return (
    <details class="expandable" open={props.isOpen}>
      <summary class="line">
        {props.summary}
        <Icon icon={ChevronRight} size={14} />
      </summary>
      <div class="expandable-body">{props.children}</div>
    </details>
  );
}

/** Whether a task that failed may have made some of its changes. */
export function isInterrupted(error: Error | undefined): boolean {
  if (!(error instanceof ApiError)) return false;
  const isUnanswered = error.isUnavailable && error.code === "";
  return !!failureOf(error).steps?.length || error.code === "outcome_unknown" || isUnanswered;
}

/** What a review says about the changes that it lists. */
export const describeProgress = (isRepeat: boolean): string =>
  isRepeat ? "An earlier attempt may have made some changes." : "Nothing has been changed yet.";

function MissingPermissions({ error }: { error: Error }) {
  return (
    <ul class="bullets" aria-label="Missing permissions">
      {failureOf(error).missing?.map(({ path, capabilities }) => (
        <li>
          {capabilities.join(", ")} on <Code text={path} />
        </li>
      ))}
    </ul>
  );
}

/** The failure of a task. `isPlan`: it was a dry run, which changes nothing. */
export function TaskError({ error, isPlan }: { error: Error | undefined; isPlan?: boolean }) {
  const frame = useRef<HTMLDivElement>(null);
  // Enter submits a long form from its top.
  useLayoutEffect(() => void frame.current?.scrollIntoView({ block: "nearest" }), [error]);
  return error ? (
    <div ref={frame} class="task-error">
      <Failure error={error} isPlan={!!isPlan} />
    </div>
  ) : null;
}

function Failure({ error, isPlan }: { error: Error; isPlan: boolean }) {
  const { missing, steps } = failureOf(error);
  if (missing?.length) {
    return (
      <Banner tone="danger" title="You do not have the permissions for this">
        Nothing was changed. Your policies lack:
        <MissingPermissions error={error} />
      </Banner>
    );
  }
  if (!isPlan && isInterrupted(error)) {
    return (
      <Banner tone="danger" title="The task was interrupted">
        <Sentence text={error.message} />
        {!steps?.length && " Some of its changes may have been made. Repeating it is safe, and makes the others."}
      </Banner>
    );
  }
  const isConflict = error instanceof ApiError && error.status === 409;
  return (
    <Banner tone="danger" title={isConflict ? "Nothing was changed" : undefined}>
      <Sentence text={error.message} />
    </Banner>
  );
}

/** The card that stands in for a task's result while it loads, or after that failed. */
export function Pending({ resource: { error, reload } }: { resource: Resource<unknown> }) {
  return <Card flush>{error ? <LoadError error={error} onRetry={reload} /> : <Loading />}</Card>;
}

/** The failure of a task that only reads. A denial names what is missing. */
export function LoadError({ error, onRetry }: { error: Error; onRetry: () => void }) {
  const missing = failureOf(error).missing ?? [];
  if (missing.length === 0)
    return <ErrorState error={error} onRetry={onRetry} denied={<Sentence text={error.message} />} />;
  return (
    <Denied>
      This needs{" "}
      {missing.map(({ path, capabilities }, index) => (
        <>
          {index > 0 && "; "}
          {capabilities.join(" and ")} on <Code text={path} />
        </>
      ))}
      . An administrator can change your policies.
    </Denied>
  );
}

const STATES: Record<SetupStatus["state"], [label: string, tone: Tone]> = {
  complete: ["Active", "success"],
  incomplete: ["Incomplete", "warning"],
  removing: ["Partly removed", "warning"],
  edited: ["Edited elsewhere", "warning"],
};

export function StateBadge({ state, objects }: Pick<SetupStatus, "state" | "objects">) {
  if (state === "complete" && objects?.some((object) => object.state === "unknown")) return <Badge dot>Unknown</Badge>;
  const [label, tone] = STATES[state];
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

interface StateBannerProps {
  status: SetupStatus;
  editHref: string;
  onRemove: () => void;
  /** The command that accepts the present mounts of a team or an application. */
  acceptCommand?: string;
}

/** Explains a setup that is not complete or has an unknown mount, and offers to finish it. */
export function StateBanner(props: StateBannerProps) {
  const has = (wantedKind: string, wantedState: string) =>
    props.status.objects?.some(({ kind, state }) => kind === wantedKind && state === wantedState);
  // Only a team has groups of an auth method that it does not create.
  const lacksProvider = props.acceptCommand && has("auth method", "missing") && has("group alias", "missing");
  const repetition = lacksProvider
    ? "The provider of a group was deleted or moved. Set it up again and save the same settings, or remove that group."
    : "A task was interrupted, or one of its objects was deleted. Save the same settings again to finish it.";
  const acceptance = props.acceptCommand && (
    <>
      To confirm its access to the mounts that are at its paths now, run <Code text={props.acceptCommand} />.
    </>
  );
  const button = (target: object) => (
    <Button size="small" {...target}>
      Finish
    </Button>
  );
  switch (props.status.state) {
    case "incomplete":
      return (
        <Banner tone="warning" title="The setup is incomplete" action={button({ href: props.editHref })}>
          {has("mount", "missing") ? (
            <>
              A mount was moved, deleted or replaced. Change the access to its new path, or take it away. {acceptance}
            </>
          ) : (
            repetition
          )}
        </Banner>
      );
    case "removing":
      return (
        <Banner tone="warning" title="The removal was interrupted" action={button({ onClick: props.onRemove })}>
          Some of its objects still exist.
        </Banner>
      );
    case "edited":
      return (
        <Banner tone="warning" title="An object was edited outside this task">
          These settings may no longer describe the access. You can still take access away. To add any, undo the edit,
          or delete the object and save the settings again.
        </Banner>
      );
    default:
      if (!has("mount", "unknown")) return null;
      return (
        <Banner title="A mount could not be checked">
          You may not see it, or it was not recorded which mount the access was granted in. {acceptance}
        </Banner>
      );
  }
}

const OBJECT_TONES = {
  intact: "neutral",
  outdated: "warning",
  edited: "warning",
  missing: "danger",
  unknown: "neutral",
} as const;

export function ObjectsCard({ status: { objects = [] } }: { status: SetupStatus }) {
  return (
    <Card flush title="Objects" description="Ordinary objects of Vault's API, which Terraform can read too.">
      <ul class="line-list" aria-label="Objects">
        {objects.map(({ kind, path, state }) => (
          <li class="line">
            <ObjectLine badge={<Badge tone={OBJECT_TONES[state]}>{capitalize(state)}</Badge>} kind={kind} path={path} />
          </li>
        ))}
      </ul>
    </Card>
  );
}
