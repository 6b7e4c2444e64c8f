// Single sign-on with an LDAP directory: its settings, and a test login.

import { LogIn } from "lucide";
import { useState } from "preact/hooks";
import { Button, Card, Cli, Page } from "../../components";
import { useAction } from "../../lib/hooks";
import { navigate } from "../../lib/router";
import { option } from "../../lib/shell";
import { redeemPassword } from "../login/flows";
import { TextField } from "../tasks/inputs";
import { Pending, TaskError } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { Form } from "../tasks/TaskFlow";
import { DirectoryForm, DirectorySummary } from "./DirectoryForm";
import type { Directory } from "./model";
import { breadcrumbsTo, ssoHref } from "./parts";
import { SsoSetup, useSetup } from "./SsoSetup";
import { describeTestLogin, TestOutcome, type TestResult } from "./testLogin";

export function DirectoryPage() {
  const resource = useSetup<Directory>("ldap");
  return (
    <SsoSetup protocol="ldap" resource={resource} form={<DirectoryForm onDone={resource.reload} />}>
      {(directory) => (
        <>
          <TestCard directory={directory} />
          <DirectorySummary directory={directory} />
        </>
      )}
    </SsoSetup>
  );
}

export function EditDirectoryPage() {
  const scope = useTaskScope();
  const resource = useSetup<Directory>("ldap");
  const onDone = () => navigate(ssoHref(scope, "ldap"), { replace: true });
  return (
    <Page title="Change single sign-on" breadcrumbs={breadcrumbsTo(scope, "/sso")}>
      {resource.data === undefined ? (
        <Pending resource={resource} />
      ) : (
        <DirectoryForm directory={resource.data ?? undefined} onDone={onDone} />
      )}
    </Page>
  );
}

function TestCard({ directory: { path } }: { directory: Directory }) {
  const { namespace, command } = useTaskScope();
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [result, setResult] = useState<TestResult>();
  const test = useAction(async () => {
    setResult(undefined);
    setPassword("");
    const token = await redeemPassword("ldap", { namespace, path }, user.trim(), password);
    setResult(await describeTestLogin(namespace, token));
  });
  return (
    <Form onSubmit={test.run}>
      <Card
        title="Test login"
        description="See which name, groups and access an account gets. You stay logged in as you are now."
        footer={<Cli command={command("sso ldap test", undefined, option("--username", user.trim()))} />}
      >
        <div class="check-form">
          <TextField label="Username" value={user} onValue={setUser} required />
          <TextField label="Password" value={password} onValue={setPassword} required isSecret />
          <Button type="submit" variant="primary" icon={LogIn} isBusy={test.isRunning}>
            Test login
          </Button>
        </div>
        {result && <TestOutcome {...result} />}
        <TaskError error={test.error} isPlan />
      </Card>
    </Form>
  );
}
