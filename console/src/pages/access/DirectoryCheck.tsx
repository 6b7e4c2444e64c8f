// Checks an LDAP method's stored configuration against its directory, and shows what a user would get.

import { CircleCheck, CircleX, Play } from "lucide";
import { useState } from "preact/hooks";
import { encodePath, vault } from "../../api/client";
import type { Mount } from "../../api/mounts";
import { Badge, Banner, Button, Card, Cli, ErrorBanner, Field, Icon, Input, Properties } from "../../components";
import { useAction } from "../../lib/hooks";
import { Code, Notices, Sentence } from "../tasks/text";
import type { Frame } from "./Collection";
import { Badges, PolicyBadges } from "./parts";
import { useScope } from "./scope";

interface ServerResult {
  url: string;
  ok: boolean;
  encrypted: boolean;
  verified: boolean;
  error: string | null;
}

/** `groups` and `policies` are `null` if they are unknown. */
interface UserResult {
  status: "found" | "not_found" | "ambiguous" | "failed" | "unknown";
  error: string | null;
  dn: string | null;
  alias: string | null;
  groups: string[] | null;
  policies: string[] | null;
}

interface CheckResponse {
  data: { ok: boolean; servers: ServerResult[]; user: UserResult | null };
  warnings: string[] | null;
}

const USER_PROBLEMS = {
  not_found: "The directory has no such user below the user DN.",
  ambiguous: "Several entries match this name, so it cannot log in.",
  failed: "The search for this user failed.",
  unknown: "The directory shows this user's entry only after their login, so the result is unknown.",
};

export function DirectoryCheck({ mount, frame }: { mount: Mount; frame: Frame }) {
  const { namespace, command } = useScope();
  const [typed, setTyped] = useState("");
  const [response, setResponse] = useState<CheckResponse>();
  const [path, username] = [`${mount.path}check`, typed.trim()];
  const check = useAction(async () => {
    setResponse(undefined);
    setResponse(await vault<CheckResponse>(encodePath(path), { body: username ? { username } : {}, namespace }));
  });
  return (
    <Card
      flush
      title={frame.title}
      description={frame.description}
      actions={frame.menu}
      footer={<Cli command={command("api write", path, !!username && `username=${username}`)} />}
    >
      {frame.header}
      <div class="card-body stack">
        <form
          class="check-form"
          onSubmit={(event) => {
            event.preventDefault();
            void check.run();
          }}
        >
          <Field label="Username" hint="Optional. It shows this user's groups and policies, and needs no password.">
            <Input value={typed} onValue={setTyped} />
          </Field>
          <Button type="submit" variant="primary" icon={Play} isBusy={check.isRunning}>
            Check the directory
          </Button>
        </form>
        <ErrorBanner error={check.error} />
        {response && <Outcome {...response} />}
      </div>
    </Card>
  );
}

function Outcome({ data: { ok, servers, user }, warnings }: CheckResponse) {
  return (
    <>
      <Banner tone={ok ? "success" : "danger"} title={ok ? "The check passed" : "The check failed"} />
      <Notices items={warnings ?? []} />
      <ul class="stack tight" aria-label="Servers">
        {servers.map((server) => (
          <li class="row wrap check-item" data-tone={server.ok ? "success" : "danger"}>
            <Icon icon={server.ok ? CircleCheck : CircleX} size={14} />
            <Code text={server.url} />
            {server.ok ? <Protection {...server} /> : <Sentence text={server.error ?? "it failed"} />}
          </li>
        ))}
      </ul>
      {user && <UserOutcome {...user} />}
    </>
  );
}

function Protection({ encrypted, verified }: ServerResult) {
  if (encrypted && verified) return <Badge tone="success">TLS</Badge>;
  return <Badge tone="warning">{encrypted ? "Certificate not verified" : "No TLS"}</Badge>;
}

function UserOutcome({ status, error, dn, alias, groups, policies }: UserResult) {
  if (status !== "found") return <Notices items={[USER_PROBLEMS[status], ...(error ? [error] : [])]} />;
  const unknown = <span class="muted">Unknown</span>;
  return (
    <Properties
      items={[
        ["Entry", <Code text={dn ?? ""} />],
        ["Alias", <Code text={alias ?? ""} />],
        ["Groups", groups ? <Badges values={groups} /> : unknown],
        ["Token policies", policies ? <PolicyBadges names={policies} /> : unknown],
      ]}
    />
  );
}
