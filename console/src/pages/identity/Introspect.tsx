// Asks the cluster whether an identity token is valid now.

import { useState } from "preact/hooks";
import { vault } from "../../api/client";
import { ApiError } from "../../api/errors";
import { Banner, Button, Card, Cli, ErrorBanner, Field, Input } from "../../components";
import { useAction } from "../../lib/hooks";
import { option } from "../../lib/shell";
import { useScope } from "../access/scope";
import { Form } from "../tasks/TaskFlow";
import { Sentence } from "../tasks/text";
import { Claims } from "./parts";
import { ROUTES } from "./routes";

interface Verdict {
  active: boolean;
  error?: string;
}

/** The route also reports a token that is not valid with an error status. */
function verdictOf(error: unknown): Verdict {
  const body = error instanceof ApiError ? (error.body as Partial<Verdict> | null) : undefined;
  if (body?.active !== false) throw error;
  return body as Verdict;
}

export function Introspect() {
  const { namespace, command } = useScope();
  const [typedToken, setToken] = useState("");
  const [typedAudience, setAudience] = useState("");
  const [result, setResult] = useState<Verdict & { token: string; audience: string }>();
  const [token, audience] = [typedToken.trim(), typedAudience.trim()];
  const check = useAction(async () => {
    setResult(undefined);
    const body = { token, ...(audience && { client_id: audience }) };
    setResult({ ...(await vault<Verdict>(ROUTES.introspect, { body, namespace }).catch(verdictOf)), token, audience });
  });
  const isCurrent = result?.token === token && result.audience === audience;
  return (
    <Form onSubmit={check.run}>
      <Card
        title="Introspect a token"
        description="Checks an identity token's signature and expiry, and that its entity is still enabled."
        footer={<Cli command={command("identity verify", option("--audience", audience), ["--file", "FILE"])} />}
      >
        <div class="check-form">
          <Field label="Identity token">
            <Input value={typedToken} onValue={setToken} type="password" autocomplete="one-time-code" required />
          </Field>
          <Field label="Audience">
            <Input value={typedAudience} onValue={setAudience} placeholder="Any" />
          </Field>
          <Button type="submit" variant="primary" isBusy={check.isRunning}>
            Check
          </Button>
        </div>
        <ErrorBanner error={check.error} />
        {isCurrent && (
          <>
            <Banner
              tone={result.active ? "success" : "danger"}
              title={`The token is ${result.active ? "" : "not "}valid`}
            >
              {result.error && <Sentence text={result.error} />}
            </Banner>
            {result.active && <Claims token={token} />}
          </>
        )}
      </Card>
    </Form>
  );
}
