// The dialogs of the account menu.

import { type Caller, displayName } from "../api/session";
import { Badge, Dialog, Kbd, None, Properties, SafeText, Time } from "../components";
import { BASE } from "../lib/router";
import type { Section } from "./sections";

export const PALETTE_KEY = /Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘ K" : "Ctrl K";

export function ShortcutsDialog({ sections, onClose }: { sections: readonly Section[]; onClose: () => void }) {
  const shortcuts = [
    ["Search secrets and commands", PALETTE_KEY],
    ["Search on this page", "/"],
    ["Move between rows", "↑", "↓"],
    ["Create a secret", "N"],
    ["Reveal or hide a value", "V"],
    ["Edit a secret", "E"],
    ["Start or stop the live tail", "L"],
    ...sections.map(({ label, key }) => [`Go to ${label}`, "G", key.toUpperCase()]),
    ["Show this list", "?"],
  ];
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <ul class="stack tight">
        {shortcuts.map(([label, ...keys]) => (
          <li class="row">
            <span class="grow">{label}</span>
            {keys.map((key) => (
              <Kbd>{key}</Kbd>
            ))}
          </li>
        ))}
      </ul>
    </Dialog>
  );
}

export function AccountDialog({ caller, onClose }: { caller: Caller; onClose: () => void }) {
  const { token } = caller;
  const clusterPermissions = [
    caller.is_administrator && "administrator",
    caller.can_audit && "audit",
    caller.can_operate && "operate",
  ].filter((name) => name !== false);
  return (
    <Dialog
      title={<SafeText text={displayName(caller)} />}
      description="The console can do what your token can do."
      onClose={onClose}
      cli="conclave whoami"
      footer={
        <a class="link small" href={`${BASE}/licences.txt`} target="_blank" rel="noreferrer">
          Third-party licences
        </a>
      }
    >
      <Properties
        items={[
          [
            "Principal",
            <code>
              <SafeText text={caller.principal} />
            </code>,
          ],
          ["Namespace", <SafeText text={token?.namespace || "root"} />],
          [
            "Policies",
            <Badges names={[...new Set([...(token?.policies ?? []), ...(token?.identity_policies ?? [])])]} />,
          ],
          ["Cluster", <Badges names={clusterPermissions} />],
          ["Token expires", token?.expires_ms ? <Time ms={token.expires_ms} /> : "Never"],
        ]}
      />
    </Dialog>
  );
}

function Badges({ names }: { names: readonly string[] }) {
  if (names.length === 0) return <None />;
  return (
    <span class="row wrap">
      {names.map((name) => (
        <Badge>
          <SafeText text={name} />
        </Badge>
      ))}
    </span>
  );
}
