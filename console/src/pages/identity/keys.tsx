// The keys that sign identity tokens and ID tokens, with the state of their rotation.

import { KeyRound, RotateCw } from "lucide";
import { Badge, Banner, Button, confirm, None, Properties, Table, Time, type Tone, toast } from "../../components";
import type { CollectionKind, OpenObject } from "../access/Collection";
import { Code } from "../access/parts";
import { writeSettings } from "../access/SettingsDialog";
import { operand, useCapabilities, useScope } from "../access/scope";
import { clientIdOptions, durationColumn, namesIn, textColumn } from "./parts";
import { ROUTES } from "./routes";

interface PublicKey {
  kid: string;
  state: keyof typeof STATES;
  /** Empty unless it is retired. */
  expiration_time: string;
}

const STATES: Record<"signing" | "next" | "retired", [label: string, tone: Tone]> = {
  signing: ["Signing", "success"],
  next: ["Next", "accent"],
  retired: ["Retired", "neutral"],
};

const When = ({ time }: { time: unknown }) => (time ? <Time ms={Date.parse(String(time))} /> : <None />);

export const KEYS: CollectionKind = {
  path: ROUTES.key,
  noun: "key",
  icon: KeyRound,
  purpose: "A key signs tokens, and rotates automatically. Its private part never leaves the cluster.",
  context: "Signing key",
  deletion: "Its public keys are no longer published, so the tokens that it signed cannot be verified.",
  columns: [
    textColumn("Algorithm", "algorithm", "120px"),
    durationColumn("Rotates every", "rotation_period"),
    { header: "Next rotation", width: "150px", cell: (key) => <When time={key.next_rotation_time} /> },
  ],
  fields: () => [
    { name: "allowed_client_ids", kind: "names", label: "May sign for" },
    "algorithm",
    "rotation_period",
    "verification_ttl",
  ],
  suggest: async (lookup) => ({ allowed_client_ids: await clientIdOptions(lookup, ["role", "client"]) }),
  builtIn: { name: "default", isEditable: true },
  showCommand: "identity key show",
  omitted: ["public_keys", "last_rotation_time", "next_rotation_time"],
  summary: ({ settings }) =>
    settings &&
    namesIn(settings.allowed_client_ids).length === 0 && (
      <Banner tone="warning">This key signs nothing until you allow a role or client. Choose Edit.</Banner>
    ),
  details: (key) => <Rotation {...key} />,
};

function Rotation({ name, path, settings, reload }: OpenObject) {
  const { namespace, command } = useScope();
  const rotatePath = `${path}/rotate`;
  const can = useCapabilities([rotatePath]);
  async function rotate() {
    const isRotated = await confirm({
      title: `Rotate the key ${name}?`,
      message: "The next key starts to sign. The current one stays published for the verification TTL.",
      confirmLabel: "Rotate",
      cli: command("identity key rotate", operand(name)),
      action: () => writeSettings(rotatePath, { body: {}, namespace }),
    });
    if (!isRotated) return;
    toast(`Rotated the key ${name}.`);
    reload();
  }
  const canRotate = can?.(rotatePath, "update");
  if (!settings && !canRotate) return null;
  const publicKeys = (settings?.public_keys ?? []) as PublicKey[];
  return (
    <section class="detail-section stack" aria-label="Rotation">
      <div class="row">
        <h3 class="grow">Rotation</h3>
        {canRotate && (
          <Button size="small" icon={RotateCw} onClick={rotate}>
            Rotate now
          </Button>
        )}
      </div>
      {settings && publicKeys.length === 0 && <p class="muted">The key is generated when it is first used.</p>}
      {settings && publicKeys.length > 0 && (
        <>
          <Properties
            items={[
              ["Last rotation", <When time={settings.last_rotation_time} />],
              ["Next rotation", <When time={settings.next_rotation_time} />],
            ]}
          />
          <Table
            label="Published keys"
            columns={[
              { header: "Key ID", cell: ({ kid }) => <Code text={kid} /> },
              {
                header: "State",
                cell: ({ state }) => (
                  <Badge tone={STATES[state][1]} dot>
                    {STATES[state][0]}
                  </Badge>
                ),
              },
              { header: "Expires", cell: (key) => <When time={key.expiration_time} /> },
            ]}
            rows={publicKeys}
            rowKey={({ kid }) => kid}
          />
        </>
      )}
    </section>
  );
}
