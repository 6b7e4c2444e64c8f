// The command palette: one text field that finds secrets, people, applications, pages and commands.

import { ArrowRight, Boxes, CornerDownLeft, KeyRound, Search, UserRound } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { printedPath } from "../api/names";
import { useSession } from "../api/session";
import { Icon, type IconNode, Kbd, type MenuItem, SafeText, Spinner, useModal } from "../components";
import { sentence } from "../lib/format";
import { followLink, href } from "../lib/router";
import { useNameSearch } from "../pages/people/search";
import { pathHref, secretHref } from "../pages/secrets/paths";
import { MatchedPath, unlistedPaths, useSecretSearch } from "../pages/secrets/search";
import { offeredSections } from "./sections";

const MATCHES_SHOWN = 8;

interface Command {
  group: string;
  label: ComponentChildren;
  icon?: IconNode | undefined;
  onSelect: () => void;
}

export function CommandPalette({ accountItems, onClose }: { accountItems: readonly MenuItem[]; onClose: () => void }) {
  const dialog = useModal(onClose);
  const [typed, setTyped] = useState("");
  const [position, setPosition] = useState(0);
  const [isEnterPending, setEnterPending] = useState(false);
  const search = useSecretSearch(typed, MATCHES_SHOWN);
  const query = typed.trim();
  const names = useNameSearch(query);
  const open = (url: string) => () => followLink(url);

  const { caller } = useSession();
  const pages = offeredSections(caller).flatMap(({ label, segment, icon, subpages }) => [
    { group: "Go to", label, icon, onSelect: open(href(`/${segment}`)) },
    ...(query && subpages ? subpages(caller) : []).map(([name, path]) => ({
      group: "Go to",
      label: `${label}: ${name}`,
      icon,
      onSelect: open(href(path)),
    })),
  ]);
  const words = query.toLowerCase().split(/\s+/);
  const commands: Command[] = [...pages, ...accountItems.map((item) => ({ ...item, group: "Account" }))].filter(
    ({ label }) => words.every((word) => ` ${label.toLowerCase()}`.includes(` ${word}`)),
  );
  const isCommandFirst = commands.length > 0;
  if (query && search.data) {
    for (const match of search.data.matches) {
      const label = <MatchedPath match={match} />;
      commands.push({ group: "Secrets", label, icon: KeyRound, onSelect: open(secretHref(match)) });
    }
    if (search.data.has_more) {
      const onSelect = open(href("/secrets", { q: query }));
      commands.push({ group: "Secrets", label: "Show all matches", icon: Search, onSelect });
    }
  }
  for (const { isPerson, name, detail, href: url } of names.matches) {
    const label = (
      <>
        <SafeText text={name} />{" "}
        <span class="muted small">
          <SafeText text={detail} />
        </span>
      </>
    );
    const [group, icon] = isPerson ? ["People", UserRound] : ["Applications", Boxes];
    commands.push({ group, label, icon, onSelect: open(url) });
  }
  for (const path of unlistedPaths(query, search.data?.matches)) {
    const label = <SafeText text={printedPath(path)} />;
    commands.push({ group: "Open this path", label, icon: ArrowRight, onSelect: open(pathHref(path)) });
  }
  const current = Math.min(position, commands.length - 1);
  // People and applications come after the secrets, so Enter waits for them only if nothing else matches.
  const isLoading = search.isLoading || (names.isLoading && commands.length === 0);
  const error = search.error ?? (commands.length === 0 ? names.error : undefined);

  function run(command: Command | undefined) {
    if (!command) return;
    onClose();
    command.onSelect();
  }
  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || (!step && event.key !== "Enter")) return;
    event.preventDefault();
    if (step) setPosition((current + step + commands.length) % Math.max(commands.length, 1));
    // The matches on the screen are still those of an earlier query.
    else if (isLoading && !isCommandFirst) setEnterPending(true);
    else run(commands[current]);
  }
  useEffect(() => {
    if (!isEnterPending || isLoading) return;
    setEnterPending(false);
    run(commands[current]);
  }, [isEnterPending, isLoading]);
  useLayoutEffect(() => {
    document.getElementById(`command-${current}`)?.scrollIntoView({ block: "nearest" });
  }, [current]);

  return (
    <dialog ref={dialog} class="dialog palette" data-size="medium" aria-label="Command palette">
      <div class="palette-input">
        {query && (isLoading || names.isLoading) ? <Spinner /> : <Icon icon={Search} />}
        <input
          role="combobox"
          aria-label="Search secrets and commands"
          aria-expanded={commands.length > 0}
          aria-controls="commands"
          aria-activedescendant={current < 0 ? undefined : `command-${current}`}
          placeholder="Search secrets, people, applications and commands…"
          autofocus
          autocomplete="off"
          spellcheck={false}
          value={typed}
          onInput={(event) => {
            setTyped(event.currentTarget.value);
            setPosition(0);
            setEnterPending(false);
          }}
          onKeyDown={onKeyDown}
        />
        <Kbd>Esc</Kbd>
      </div>
      <div id="commands" class="palette-list" role="listbox" aria-label="Results" hidden={commands.length === 0}>
        {commands.map((command, index) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the text field handles the keys.
          <div
            id={`command-${index}`}
            class="palette-option"
            role="option"
            tabIndex={-1}
            aria-selected={index === current}
            data-group={command.group === commands[index - 1]?.group ? undefined : command.group}
            onPointerMove={() => setPosition(index)}
            onClick={() => run(command)}
          >
            {command.icon && <Icon icon={command.icon} />}
            <span class="grow truncate">{command.label}</span>
            {index === current && <Icon icon={CornerDownLeft} size={14} />}
          </div>
        ))}
      </div>
      {(error || commands.length === 0) && (
        <p class="palette-note muted" role="status">
          {error ? sentence(error.message) : isLoading ? "Searching…" : "Nothing matches."}
        </p>
      )}
    </dialog>
  );
}
