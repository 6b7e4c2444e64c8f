// The state of a directory's editor: the values that were read, the selection, and the unsaved edits.

import { useEffect, useMemo } from "preact/hooks";
import { ApiError, hasStatus } from "../../api/errors";
import type { ChangeLabel } from "../../api/history";
import { listRecursively } from "../../api/secrets";
import { confirm, confirmDiscard } from "../../components";
import { mapConcurrently } from "../../lib/concurrency";
import { formatNumber, plural } from "../../lib/format";
import { toError } from "../../lib/hooks";
import { Observable, useObservable } from "../../lib/observable";
import { interruptedState, useUnsavedWork } from "../../lib/unsaved";
import { refIn } from "../secrets/paths";
import { agreesToRead, findVersion, readAgreed, VALUE_LIFETIME_MS, type VersionValue } from "../secrets/reading";
import type { Directory } from "../secrets/tree";
import {
  type DirectorySecret,
  type Edit,
  failureOf,
  isChange,
  type NewEdit,
  openSecret,
  readProblem,
  saveEdit,
} from "./edits";

/** The most secrets that one action reads or one review changes. */
const SECRETS_MAX = 1000;
const WORK_NAME = "directory";

/** A secret, or a directory with all below it. */
export interface Target {
  name: string;
  isDirectory: boolean;
}

/** A secret that an action left out, and why. */
export type Omission = readonly [name: string, reason: string];

export interface SavedEdit {
  edit: Edit;
  isChanged: boolean;
}

export function requireFew(count: number): void {
  if (count > SECRETS_MAX) {
    throw new Error(
      `the console takes up to ${formatNumber(SECRETS_MAX)} secrets at a time. Select fewer, or use the CLI`,
    );
  }
}

export class DirectoryDraft {
  readonly revision = new Observable(0);
  /** The progress of saving. */
  readonly unsentCount = new Observable(0);
  readonly values = new Map<string, VersionValue>();
  /** The names of the secrets whose value is shown. */
  readonly revealed = new Set<string>();
  /** By the key of a row. */
  readonly selection = new Map<string, Target>();
  /** The names of the listed secrets that have an active version. */
  listedNames: ReadonlySet<string> = new Set();
  /** What the last action on several secrets left out. */
  omissions: readonly Omission[] = [];
  #lastId: number;

  constructor(
    readonly directory: Directory,
    public edits: readonly Edit[],
  ) {
    this.#lastId = Math.max(0, ...edits.map(({ id }) => id));
  }

  get changes(): Edit[] {
    return this.edits.filter((edit) => isChange(edit, this.directory.name));
  }

  /** The part of a name below the directory. */
  relative(name: string): string {
    return name.slice(this.directory.name.length);
  }

  /** Applies a change of the public fields, and renders it. */
  update(change: () => unknown): void {
    change();
    this.revision.set(this.revision.value + 1);
  }

  editOf(name: string): Edit | undefined {
    return this.edits.find((edit) => edit.kind !== "add" && edit.name === name);
  }

  /** Adds edits. Each replaces an edit of the same secret that changes nothing. */
  add(edits: readonly NewEdit[]): Edit[] {
    const added = edits.map((edit) => ({ ...edit, id: ++this.#lastId }));
    const names = new Set(edits.map(({ name }) => name));
    const isKept = (edit: Edit) => edit.kind === "add" || !names.has(edit.name) || isChange(edit, this.directory.name);
    const all = [...this.edits.filter(isKept), ...added];
    requireFew(all.length);
    this.#setEdits(all);
    return added;
  }

  replace(id: number, edit: NewEdit): void {
    this.#setEdits(this.edits.map((other) => (other.id === id ? { ...edit, id, failure: undefined } : other)));
  }

  discard(id: number): void {
    this.#setEdits(this.edits.filter((edit) => edit.id !== id));
  }

  /** Resolves to whether the user agreed. */
  async discardAll(): Promise<boolean> {
    const isAgreed = this.changes.length === 0 || (await confirmDiscard());
    if (!isAgreed) return false;
    this.#setEdits([]);
    this.setOmissions([]);
    return true;
  }

  setOmissions(omissions: readonly Omission[]): void {
    this.update(() => {
      this.omissions = omissions;
    });
  }

  /** The names of the secrets that these targets stand for. */
  async expand(targets: Iterable<Target>): Promise<string[]> {
    const names = new Set<string>();
    for (const { name, isDirectory } of targets) {
      if (!isDirectory) names.add(name);
      for (let after: string | null = isDirectory ? "" : null; after !== null; ) {
        const page = await listRecursively(refIn(this.directory.mount, name), after, SECRETS_MAX + 1);
        const denied = page.is_list_denied ? name : page.denied_directories?.[0];
        if (denied !== undefined)
          throw new Error(`you may not list ${denied || "this mount"}. Select its secrets instead`);
        for (const secret of page.secrets) names.add(secret.name);
        requireFew(names.size);
        after = page.next;
      }
    }
    requireFew(names.size);
    return [...names];
  }

  /** Opens each secret and plans its edit. Those for which that fails become the omissions. */
  async stage(names: readonly string[], plan: (secret: DirectorySecret) => NewEdit | Promise<NewEdit>): Promise<void> {
    const changed = new Set(this.changes.map(({ name }) => name));
    requireFew(changed.size + names.length);
    const [edits, omissions] = await attemptEach(names, async (name) => {
      if (changed.has(name)) throw new Error("it already has an unsaved change");
      return plan(await openSecret(this.directory.mount, name));
    });
    this.add(edits);
    this.selection.clear();
    this.setOmissions(omissions);
  }

  /** The active value: the one that was read, or one audited read. `undefined` if the user declines a limited read. */
  async read(secret: DirectorySecret): Promise<VersionValue | undefined> {
    const known = this.knownValue(secret);
    if (known) return known;
    const problem = readProblem(secret);
    if (problem) throw new Error(problem);
    return (await agreesToRead(secret, secret.info?.active ?? undefined)) ? this.#readAgreed(secret) : undefined;
  }

  /** The value that was read, unless another version is active now. */
  knownValue({ ref, info, exists }: DirectorySecret): VersionValue | undefined {
    const value = this.values.get(ref.name);
    return exists && (!info || info.active === value?.version) ? value : undefined;
  }

  /** Sorts secrets into those that can be read together, and the others. A limited read needs its own click. */
  async findReadable(names: readonly string[]): Promise<[DirectorySecret[], Omission[]]> {
    requireFew(names.length);
    return attemptEach(names, async (name) => {
      const secret = await openSecret(this.directory.mount, name);
      const isLimited = !!findVersion(secret.info, secret.info?.active)?.reads_left;
      const problem = readProblem(secret) ?? (isLimited && "its reads are limited, so reveal it on its own first");
      if (problem && !this.knownValue(secret)) throw new Error(problem);
      return secret;
    });
  }

  /** Reads what `findReadable` found, and returns the values by name. `undefined` if the user declines. */
  async readAll(secrets: readonly DirectorySecret[]): Promise<[Map<string, VersionValue>, Omission[]] | undefined> {
    const unknownCount = secrets.filter((secret) => !secret.info && !this.knownValue(secret)).length;
    const message = `You cannot see the metadata of ${plural(unknownCount, "secret")}. If a secret's reads are limited, this uses one of them.`;
    if (unknownCount > 0 && !(await confirm({ title: "Read the values?", message, confirmLabel: "Read" }))) return;
    const byName = new Map(secrets.map((secret) => [secret.ref.name, secret]));
    const [values, omissions] = await attemptEach([...byName.keys()], async (name) => {
      const secret = byName.get(name) as DirectorySecret;
      return [name, this.knownValue(secret) ?? (await this.#readAgreed(secret))] as const;
    });
    return [new Map(values), omissions];
  }

  /** Saves the changes. Those that were not saved stay, each with its failure. It renders only at the end. */
  async save(label: ChangeLabel): Promise<SavedEdit[]> {
    const saved: SavedEdit[] = [];
    let isInterrupted = false;
    const fail = (edit: Edit, failure: Edit["failure"]) => {
      this.edits = this.edits.map((other) => (other.id === edit.id ? { ...edit, failure } : other));
    };
    this.edits = this.changes;
    this.unsentCount.set(this.edits.length);
    await mapConcurrently(this.edits, async (edit) => {
      // An earlier attempt may still have taken effect.
      if (isInterrupted)
        return edit.failure?.kind === "unknown" || fail(edit, { kind: "skipped", message: "it was not sent" });
      try {
        saved.push({ edit, isChanged: await saveEdit(this.directory.mount, edit, label) });
        this.edits = this.edits.filter(({ id }) => id !== edit.id);
      } catch (error) {
        isInterrupted ||= interruptsAll(error);
        fail(edit, failureOf(edit, error));
      }
      this.unsentCount.set(this.unsentCount.value - 1);
    });
    for (const { edit } of saved) this.#forget(edit.name);
    this.update(() => this.selection.clear());
    return saved;
  }

  async #readAgreed(secret: DirectorySecret): Promise<VersionValue> {
    const { ref, info } = secret;
    const value = await readAgreed(secret, info?.active ?? undefined);
    this.update(() => this.values.set(ref.name, value));
    if (findVersion(info, value.version)?.reads_left === null) {
      setTimeout(() => this.values.get(ref.name) === value && this.#forget(ref.name), VALUE_LIFETIME_MS);
    }
    return value;
  }

  #forget(name: string): void {
    this.update(() => [this.values.delete(name), this.revealed.delete(name)]);
  }

  #setEdits(edits: readonly Edit[]): void {
    this.update(() => {
      this.edits = edits;
    });
  }
}

/** Whether the next request would fail in the same way. */
const interruptsAll = (error: unknown) => hasStatus(error, 401) || (error instanceof ApiError && error.isUnavailable);

async function attemptEach<T>(
  names: readonly string[],
  attempt: (name: string) => Promise<T>,
): Promise<[T[], Omission[]]> {
  const outcomes = await mapConcurrently(names, (name) =>
    attempt(name).then(
      (result): [T[], Omission[]] => [[result], []],
      (error): [T[], Omission[]] => {
        if (interruptsAll(error)) throw error;
        return [[], [[name, toError(error).message]]];
      },
    ),
  );
  return [outcomes.flatMap(([results]) => results), outcomes.flatMap(([, omissions]) => omissions)];
}

/** The draft of a directory's page. Leaving the page asks first, and the edits outlast the session. */
export function useDirectoryDraft(directory: Directory | undefined): DirectoryDraft | undefined {
  const draft = useMemo(
    () => directory && new DirectoryDraft(directory, interruptedState<DirectoryDraft>(WORK_NAME)?.edits ?? []),
    [],
  );
  useObservable(draft?.revision ?? NO_REVISION);
  useUnsavedWork(WORK_NAME, draft?.changes.length ? draft : undefined, async () => !draft || draft.discardAll());
  useEffect(() => () => draft?.values.clear(), []);
  return draft;
}

const NO_REVISION = new Observable(0);
