// The keys that can unseal the cluster, and whether each member can use them.

import { FlaskConical } from "lucide";
import { native } from "../../api/client";
import {
  Async,
  Badge,
  Banner,
  Button,
  Card,
  Cli,
  ErrorBanner,
  SafeText,
  Time,
  type Tone,
  toast,
} from "../../components";
import { sentence } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";

interface SlotCheck {
  slot: string;
  state: string;
  error: string | null;
}

interface Slots {
  slots: { name: string; kind: string; key_id: string; shares: number | null; threshold: number | null }[];
  members: { name: string; checked_ms: number | null; checks: SlotCheck[] }[];
  warnings: string[];
}

const KINDS: Record<string, string> = {
  file: "Key file",
  transit: "Vault transit",
  awskms: "AWS KMS",
  command: "External program",
};

const CHECKS: Record<string, [label: string, tone: Tone]> = {
  usable: ["usable", "success"],
  failed: ["failed", "danger"],
  not_configured: ["not configured", "neutral"],
};

/** The request is audited, so it is repeated only when `revision` changes. */
export function SealSlots({ revision }: { revision: string }) {
  const slots = useResource((signal) => native<Slots>("seal/slots", { signal }), [revision], { keepPrevious: true });
  const test = useAction(async () => {
    const { members } = await native<Slots>("seal/slots/test", { method: "POST" });
    slots.reload();
    const isPassed = members.every(
      ({ checked_ms, checks }) => checked_ms !== null && checks.every(({ state }) => state !== "failed"),
    );
    toast(
      isPassed ? "Every member has checked its slots." : "A member failed its check or did not respond.",
      isPassed ? "success" : "danger",
    );
  });
  return (
    <Card
      title="Seal slots"
      actions={
        <Button size="small" icon={FlaskConical} isBusy={test.isRunning} onClick={() => test.run()}>
          Test
        </Button>
      }
      footer={<Cli command="conclave seal test" />}
    >
      <ErrorBanner error={test.error} />
      <Async resource={slots} rows={2}>
        {({ slots, members, warnings }) => (
          <>
            {warnings.map((warning) => (
              <Banner tone="warning">
                <SafeText text={sentence(warning)} />
              </Banner>
            ))}
            <ul class="slots" aria-label="Seal slots">
              {slots.map(({ name, kind, key_id, shares, threshold }) => (
                <li key={name} class="stack tight">
                  <div class="row wrap">
                    <span class="medium">
                      <SafeText text={name} />
                    </span>
                    <span class="muted grow nowrap">
                      {kind === "shares" ? `${threshold} of ${shares} unseal keys` : (KINDS[kind] ?? kind)}
                    </span>
                    <code class="muted" title="Key ID">
                      <SafeText text={key_id.slice(0, 16)} />
                    </code>
                  </div>
                  {kind !== "shares" && <Checks slot={name} members={members} />}
                </li>
              ))}
            </ul>
          </>
        )}
      </Async>
    </Card>
  );
}

function Checks({ slot, members }: { slot: string; members: Slots["members"] }) {
  const checks = members.map((member) => ({ ...member, check: member.checks.find((check) => check.slot === slot) }));
  return (
    <>
      <div class="row wrap">
        {checks.map(({ name, check }) => {
          const [label, tone] = CHECKS[check?.state ?? ""] ?? ["not checked", "neutral"];
          return (
            <Badge key={name} tone={tone} dot>
              <SafeText text={name} /> {label}
            </Badge>
          );
        })}
      </div>
      {checks.map(
        ({ name, check, checked_ms }) =>
          check?.error && (
            <p class="small muted">
              <SafeText text={`${name}: ${check.error}`} />{" "}
              {checked_ms !== null && (
                <>
                  (<Time ms={checked_ms} />)
                </>
              )}
            </p>
          ),
      )}
    </>
  );
}
