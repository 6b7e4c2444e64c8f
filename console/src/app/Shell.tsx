// The frame around every page: the sidebar, which becomes a top bar in a narrow window, and the global shortcuts.

import { ChevronsUpDown, Ellipsis, Keyboard, KeyRound, LogOut, Search, UserRound } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useMounts } from "../api/mounts";
import { displayName, logOut, useSession } from "../api/session";
import { Badge, confirmDiscard, Icon, Kbd, Menu, pageNotice, SafeText, toast } from "../components";
import { isShortcut, toError, useShortcut } from "../lib/hooks";
import { useObservable } from "../lib/observable";
import { followLink, href, useRoute } from "../lib/router";
import { discardKeptWork, hasUnsavedWork } from "../lib/unsaved";
import { CommandPalette } from "./CommandPalette";
import { AccountDialog, PALETTE_KEY, ShortcutsDialog } from "./HelpDialogs";
import { OwnPasswordDialog } from "./OwnPasswordDialog";
import { offeredSections, type Section, START_PATH } from "./sections";
import { setTheme, THEMES, theme } from "./theme";
import "./shell.css";

/** The bottom bar of a narrow window has room for this many buttons. */
const BAR_BUTTONS_MAX = 5;

export function Shell({ children }: { children: ComponentChildren }) {
  const { caller, node } = useSession();
  const { path } = useRoute();
  const currentTheme = useObservable(theme);
  const [overlay, setOverlay] = useState<"palette" | "shortcuts" | "account" | "password">();
  const main = useRef<HTMLElement>(null);
  // A new mount can add a section.
  useMounts();
  const sections = offeredSections(caller);
  const close = () => setOverlay(undefined);
  useGlobalKeys(sections, () => setOverlay((shown) => (shown === "palette" ? undefined : "palette")));
  useShortcut("?", () => setOverlay("shortcuts"));
  useEffect(() => {
    // The link that had the focus is gone. The next Tab should start at the new page.
    if (document.activeElement === document.body) main.current?.focus({ preventScroll: true });
  }, [path]);

  useEffect(() => () => pageNotice.set(null), []);

  const name = displayName(caller);
  const accountItems = [
    { label: "Your permissions", icon: UserRound, onSelect: () => setOverlay("account") },
    ...(caller.identity?.method === "userpass"
      ? [{ label: "Change password", icon: KeyRound, onSelect: () => setOverlay("password") }]
      : []),
    { label: "Keyboard shortcuts", icon: Keyboard, onSelect: () => setOverlay("shortcuts") },
    ...THEMES.map(({ value, label, icon }, index) => ({
      label,
      icon,
      isChecked: value === currentTheme,
      startsGroup: index === 0,
      onSelect: () => setTheme(value),
    })),
    {
      label: "Log out",
      icon: LogOut,
      startsGroup: true,
      onSelect: discardAndLogOut,
    },
  ];
  return (
    <div class="shell">
      <header class="sidebar">
        <button type="button" class="button primary skip" onClick={() => main.current?.focus()}>
          Skip to the page
        </button>
        <a class="brand" href={href(START_PATH)}>
          <span class="logo" />
          <span class="grow">
            <strong>Conclave</strong>
            <span class="muted small truncate">
              <SafeText text={node.cluster_name} /> · <SafeText text={node.node_name} />
            </span>
          </span>
          {node.dev && <Badge tone="warning">Dev</Badge>}
        </a>
        <button type="button" class="palette-button" onClick={() => setOverlay("palette")}>
          <Icon icon={Search} size={14} />
          <span class="grow palette-label">Search</span>
          <span class="from-900" aria-hidden="true">
            <Kbd>{PALETTE_KEY}</Kbd>
          </span>
        </button>
        <Navigation sections={sections} />
        <Menu label={`Account: ${name}`} class="account" items={accountItems}>
          <span class="avatar" data-initial={[...name][0]?.toUpperCase()} />
          <span class="grow medium truncate from-900">
            <SafeText text={name} />
          </span>
          <span class="row muted from-900">
            <Icon icon={ChevronsUpDown} size={14} />
          </span>
        </Menu>
      </header>
      <main ref={main} tabIndex={-1}>
        {children}
      </main>
      {overlay === "palette" && <CommandPalette accountItems={accountItems} onClose={close} />}
      {overlay === "shortcuts" && <ShortcutsDialog sections={sections} onClose={close} />}
      {overlay === "password" && <OwnPasswordDialog onClose={close} />}
      {overlay === "account" && <AccountDialog caller={caller} onClose={close} />}
    </div>
  );
}

function Navigation({ sections }: { sections: readonly Section[] }) {
  const current = useRoute().segments[0];
  const overflow = sections.length > BAR_BUTTONS_MAX ? sections.slice(BAR_BUTTONS_MAX - 1) : [];
  return (
    <nav aria-label="Main">
      {sections.map((section) => (
        <a
          key={section.segment}
          class={overflow.includes(section) ? "from-900" : undefined}
          href={href(`/${section.segment}`)}
          data-section={section.segment}
          aria-current={section.segment === current ? "page" : undefined}
        >
          <Icon icon={section.icon} />
          {section.label}
        </a>
      ))}
      <Menu
        label="More sections"
        class={`more-sections ${overflow.some(({ segment }) => segment === current) ? "current" : ""}`}
        items={overflow.map(({ segment, label, icon }) => ({
          label,
          icon,
          onSelect: () => followLink(href(`/${segment}`)),
        }))}
      >
        <Icon icon={Ellipsis} />
        More
      </Menu>
    </nav>
  );
}

async function discardAndLogOut(): Promise<void> {
  if (hasUnsavedWork() && !(await confirmDiscard())) return;
  discardKeptWork();
  await logOut().catch((error) => toast(`The logout failed: ${toError(error).message}.`, "danger"));
}

/** Ctrl-K toggles the palette, and `g` followed by a section's key opens the section. */
function useGlobalKeys(sections: readonly Section[], togglePalette: () => void): void {
  // `useEffect` runs after the paint, and would miss a key that is pressed right after the login.
  useLayoutEffect(() => {
    let isAfterG = false;
    function onKeyDown(event: KeyboardEvent) {
      const section = isAfterG && isShortcut(event) && sections.find(({ key }) => key === event.key);
      isAfterG = event.key === "g" && isShortcut(event);
      if (section) {
        event.preventDefault();
        followLink(href(`/${section.segment}`));
      } else if (event.key === "k" && (event.metaKey || event.ctrlKey)) {
        event.preventDefault();
        // Leaving the page would discard what was typed into an open dialog.
        if (!document.querySelector("dialog[open]:not(.palette)")) togglePalette();
      }
    }
    addEventListener("keydown", onKeyDown, true);
    return () => removeEventListener("keydown", onKeyDown, true);
  }, [sections.length]);
}
