// The native routes of history and undo, and the header that makes several requests one change. See docs/api/conclave.md.

import { native } from "./client";
import type { AccessChanges } from "./tasks";

export interface ChangeLabel {
  key: string;
  /** Printable ASCII. */
  title: string;
}

export const newChangeLabel = (title: string): ChangeLabel => ({ key: crypto.randomUUID(), title });

export const changeHeaders = ({ key, title }: ChangeLabel) => ({ "X-Conclave-Change": `${key} ${title}` });

export interface HistoryQuery {
  since_ms?: number;
  until_ms?: number;
  change?: string;
  secrets?: { location: { namespace: string; mount: string }; name?: string; prefix?: string };
  configuration?: { namespace?: string; kind?: string; mount?: string; name?: string };
  limit?: number;
  events_per_change?: number;
  after?: string;
}

export interface HistoryPage {
  /** Newest first. A change can continue on later pages. */
  changes: HistoryChange[];
  next: string | null;
  gaps: { cause: string; message: string }[];
  /** The user lacks `audit`, so the page has only objects that they may read, and other users' changes have no author. */
  is_restricted: boolean;
}

export interface HistoryChange {
  id: string;
  time_ms: number;
  title: string | null;
  author: { name: string; principal: string; api: string; remote: string } | null;
  /** Includes the events that are not listed. */
  event_count: number;
  events: HistoryEvent[];
}

export interface HistoryEvent {
  time_ms: number;
  subject: string;
  summary: string;
  secret?: SecretEvent;
  configuration?: ObjectDifference;
}

export interface SecretEvent {
  id: string;
  /** `null` if its mount was removed. An absent part is the default. */
  location: { namespace?: string; mount?: string } | null;
  name: string;
  /** Its name before a move, if the user may read that name. */
  previous_name?: string;
  action: string;
  is_new: boolean;
  active_before: number | null;
  active_after: number | null;
}

export interface ObjectDifference {
  /** `null` if the object did not exist. */
  before: Record<string, unknown> | null;
  after: Record<string, unknown> | null;
  /** By field. The maps have names by ID. */
  members?: Record<string, { added: Record<string, string>; removed: Record<string, string> }>;
  secret_fields?: string[];
  is_incomplete?: boolean;
}

export const listHistory = (query: HistoryQuery, signal?: AbortSignal) =>
  native<HistoryPage>("history/list", { body: query, signal });

export interface UndoRequest extends Pick<HistoryQuery, "change" | "secrets" | "configuration"> {
  dry_run?: boolean;
  /** The `plan` of the dry run that the user approved, or a report's `next`. */
  plan?: string;
  skip_changed?: boolean;
}

export interface UndoReport {
  plan: string;
  steps: UndoStep[];
  /** The objects that changed since. */
  conflicts: UndoObstacle[];
  obstacles: UndoObstacle[];
  /** Why none of the steps can be executed. */
  refusal?: string;
  warnings: string[];
  access_changes?: AccessChanges;
  /** The time for one request ran out. Another with this plan executes the remaining steps. */
  next: string | null;
  is_complete: boolean;
}

export interface UndoStep {
  subject: string;
  action: string;
  difference?: ObjectDifference;
  state: "planned" | "done" | "failed";
  error?: string;
}

export interface UndoObstacle {
  subject: string;
  reason: string;
  /** The ID of the later change. */
  change?: string;
}

/** The response is a success even if steps failed. */
export const undo = (request: UndoRequest, label: ChangeLabel | undefined, signal?: AbortSignal) =>
  native<UndoReport>("tasks/undo", { body: request, headers: label && changeHeaders(label), signal });
