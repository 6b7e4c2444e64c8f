// The empty, loading, denied and error states of a page or card.

import { CloudOff, Lock, RotateCw, SearchX, TriangleAlert } from "lucide";
import type { ComponentChildren } from "preact";
import { ApiError } from "../api/errors";
import { sentence } from "../lib/format";
import type { Resource } from "../lib/hooks";
import { Banner, type Tone } from "./Badge";
import { Button } from "./Button";
import { Icon, type IconNode } from "./Icon";
import { SafeText } from "./Text";

interface EmptyStateProps {
  icon: IconNode;
  title: ComponentChildren;
  tone?: Tone;
  /** Buttons, or a `Cli`. */
  action?: ComponentChildren;
  children?: ComponentChildren;
}

export function EmptyState({ icon, title, tone = "neutral", action, children }: EmptyStateProps) {
  return (
    <div class="state" data-tone={tone} role={tone === "danger" ? "alert" : "status"}>
      <div class="state-icon">
        <Icon icon={icon} size={20} />
      </div>
      <p class="state-title">{title}</p>
      {children && <p class="muted">{children}</p>}
      {action && <div class="state-action row wrap">{action}</div>}
    </div>
  );
}

/** Placeholder rows. They fade in, so that a fast response causes no flash. */
export function Loading({ rows = 5 }: { rows?: number }) {
  return (
    <div class="skeleton" role="status" aria-label="Loading" aria-busy="true">
      {Array.from({ length: rows }, () => (
        <div class="skeleton-row" />
      ))}
    </div>
  );
}

/** `children` say which permission is missing. */
export function Denied({ children }: { children?: ComponentChildren }) {
  return (
    <EmptyState icon={Lock} title="You do not have access">
      {children ?? "Your policies do not allow this. An administrator can change them."}
    </EmptyState>
  );
}

interface ErrorStateProps {
  error: Error;
  onRetry?: () => void;
  /** What to say if the error is a denial. */
  denied?: ComponentChildren;
}

export function ErrorState({ error, onRetry, denied }: ErrorStateProps) {
  const apiError = error instanceof ApiError ? error : undefined;
  if (apiError?.isDenied) return <Denied>{denied}</Denied>;
  const message = <SafeText text={sentence(error.message)} multiline />;
  if (apiError?.isNotFound) {
    return (
      <EmptyState icon={SearchX} title="Not found">
        {message}
      </EmptyState>
    );
  }
  const retry = onRetry && (
    <Button icon={RotateCw} onClick={onRetry}>
      Try again
    </Button>
  );
  const [icon, title] = apiError?.isUnavailable
    ? [CloudOff, "The cluster is not available"]
    : [TriangleAlert, "The request failed"];
  return (
    <EmptyState icon={icon} tone="danger" title={title} action={retry}>
      {message}
    </EmptyState>
  );
}

/** The error of an action, within its form. */
export function ErrorBanner({ error }: { error: Error | undefined }) {
  if (!error) return null;
  const isUnknown = error instanceof ApiError && error.code === "outcome_unknown";
  return (
    <Banner tone="danger" title={isUnknown ? "The change may or may not have been made" : undefined}>
      <SafeText text={sentence(error.message)} multiline />
    </Banner>
  );
}

interface AsyncProps<T> {
  resource: Resource<T>;
  denied?: ComponentChildren;
  /** The number of placeholder rows. */
  rows?: number;
  children: (data: T) => ComponentChildren;
}

/** Renders a resource's data, or its loading, denied or error state. */
export function Async<T>({ resource, denied, rows, children }: AsyncProps<T>) {
  if (resource.error) return <ErrorState error={resource.error} onRetry={resource.reload} denied={denied} />;
  return resource.data === undefined ? <Loading rows={rows} /> : children(resource.data);
}
