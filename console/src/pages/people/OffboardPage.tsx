// Offboards a person. It shows the node's dry run, lets the user select the credentials to revoke, and ends with what is
// left to do. For a person who is already offboarded, the dry run is that list.

import { Circle, ListChecks, RotateCw, ShieldCheck, UserX } from "lucide";
import { useState } from "preact/hooks";
import { hasStatus } from "../../api/errors";
import { printedPath } from "../../api/names";
import { useSession } from "../../api/session";
import { forgetExposure, ruledOut, storeRuledOut } from "../../api/storage";
import { type TaskReport, task } from "../../api/tasks";
import {
  Badge,
  Banner,
  Button,
  Card,
  Checkbox,
  Cli,
  type Column,
  confirm,
  EmptyState,
  Icon,
  Page,
  SafeText,
  Table,
  Time,
} from "../../components";
import { plural } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { href, setQuery, useRoute } from "../../lib/router";
import { option } from "../../lib/shell";
import { secretHref } from "../secrets/paths";
import { CREDENTIAL_TIMES, type Credential, CredentialName } from "../tasks/live";
import { changeCount, describeProgress, isInterrupted, Pending, Steps, TaskError } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { Code, Notices, Sentence } from "../tasks/text";
import { type LinkChange, LinkDialog, type Question, Questions } from "./linking";
import type { Person } from "./model";
import { breadcrumbsTo, PersonStatus } from "./parts";

export interface Offboarding extends TaskReport {
  person: Person;
  token_count: number;
  revoked: Credential[];
  /** The credentials that they created for others, and that stay valid. */
  created: Credential[];
  failures: string[];
  remaining: { kind: string; name: string; advice: string; person_id?: string; namespace?: string }[];
  /** `null` if it is unknown. */
  rotate: RotationItem[] | null;
  exposure_identity: string;
  /** What may be theirs too. The other lists do not cover it. */
  open_questions?: Question[];
  /** The result and its age for each connection from which they got an account. */
  reconciliations?: string[];
  unknown: string[];
}

/** The administrator's decisions, as fields of the request. The node does not store them. */
interface Decisions {
  rule_out?: string[];
  keep_ssh_certificates?: true;
}

interface RotationItem {
  path: string;
  is_certain: boolean;
  reason: string;
  last_ms: number;
}

const REMAINING_KINDS = new Map([
  ["namesake", "Same name"],
  ["grant", "Grant"],
  ["cert-role", "Certificate role"],
  ["external", "Decided elsewhere"],
  ["provider", "Identity provider"],
]);

export function OffboardPage() {
  const scope = useTaskScope();
  const id = useRoute().query.get("id") ?? "";
  const [decisions, setDecisions] = useState<Decisions>(() => ({ rule_out: ruledOut(id) }));
  function decide(fields: Decisions) {
    const changed = { ...decisions, ...fields };
    storeRuledOut(id, changed.rule_out);
    setDecisions(changed);
  }
  const state = useResource(
    (signal) =>
      task<Offboarding>("people/offboard", scope.namespace, { person: id, ...decisions, dry_run: true }, signal),
    [id, decisions],
    { keepPrevious: true },
  );
  const person = state.data?.person;
  const personHref = scope.href("/people/person", { id });
  return (
    <Page
      title={person ? `Offboard ${person.name}` : "Offboard"}
      breadcrumbs={[...breadcrumbsTo(scope, ""), { label: person?.name ?? "Person", href: personHref }]}
      badges={person && <PersonStatus person={person} />}
      description={person && <Identity person={person} />}
    >
      {state.data ? (
        <Flow
          report={state.data}
          decisions={decisions}
          onDecide={decide}
          onResult={(result) => state.update(() => result)}
          isChecking={state.isLoading}
          onCheck={state.reload}
        />
      ) : hasStatus(state.error, 409) ? (
        <Card flush>
          <EmptyState
            icon={UserX}
            tone="warning"
            title="This person cannot be offboarded"
            action={<Button href={personHref}>Back</Button>}
          >
            <Sentence text={state.error.message} />
          </EmptyState>
        </Card>
      ) : (
        <Pending resource={state} />
      )}
    </Page>
  );
}

/** A name is not unique, so the page says exactly who this is. */
const Identity = ({ person }: { person: Person }) => (
  <>
    {person.logins.map((login) => (
      <>
        <SafeText text={login.mount ? `${login.name} at ${login.mount}` : login.name} /> ·{" "}
      </>
    ))}
    {person.certificate_principals?.map((principal) => (
      <>
        <SafeText text={principal} /> ·{" "}
      </>
    ))}
    <Code text={person.id} />
  </>
);

interface FlowProps {
  report: Offboarding;
  decisions: Decisions;
  onDecide: (fields: Decisions) => void;
  onResult: (result: Offboarding) => void;
  isChecking: boolean;
  onCheck: () => void;
}

function Flow(props: FlowProps) {
  const { report, decisions, onDecide, onResult, isChecking, onCheck } = props;
  const scope = useTaskScope();
  const { person, created, failures } = report;
  const [ticked, setTicked] = useState<ReadonlySet<string>>(new Set());
  const revoke = created.map(({ id }) => id).filter((id) => ticked.has(id));
  const isOffboarded = report.dry_run
    ? person.is_disabled && changeCount(report) === 0 && report.token_count === 0
    : failures.length === 0;
  const cli = scope.command(
    "user offboard",
    person.id,
    revoke.map((id) => option("--revoke", id)),
    decisions.rule_out?.map((id) => option("--rule-out", id)),
    decisions.keep_ssh_certificates && "--keep-ssh-certificates",
  );
  const apply = useAction(async () => {
    // The overview may remember an earlier offboarding of this person.
    forgetExposure();
    onResult(await task<Offboarding>("people/offboard", scope.namespace, { person: person.id, revoke, ...decisions }));
    scrollTo(0, 0);
  });
  const isRepeat = isInterrupted(apply.error) || failures.length > 0;
  const others = plural(revoke.length, "credential");
  async function askAndApply() {
    const delay = revoke.some((id) => id.startsWith("certificate:"))
      ? " A certificate is rejected only by servers and clients that have fetched the new revocation list."
      : "";
    const consequence = revoke.length > 0 ? `Whatever uses the ${others} that you selected stops working.${delay}` : "";
    const question = isOffboarded
      ? {
          title: `Revoke ${others}?`,
          message: `${consequence} This also repeats the offboarding: if ${person.name} has been enabled again, they are locked out again.`,
          confirmLabel: "Revoke",
        }
      : {
          title: `Offboard ${person.name}?`,
          message: `Their linked logins are logged out and blocked. Disable any account that they have at an identity provider too, or they may log in as a new person. ${consequence}`,
          confirmLabel: "Offboard",
          typeToConfirm: isRepeat ? undefined : person.name,
        };
    if (await confirm({ ...question, isDangerous: true })) await apply.run();
  }
  const label = isRepeat
    ? "Repeat and finish"
    : isOffboarded
      ? `Revoke ${others}`
      : revoke.length > 0
        ? `Offboard and revoke ${others}`
        : "Offboard";
  return (
    <>
      {isOffboarded && <Outcome report={report} />}
      <Notices tone="danger" title="The offboarding is incomplete" items={failures} />
      <Notices items={report.warnings} />
      <Notices title="Not everything is known" items={report.unknown} />
      <QuestionsCard {...props} />
      {!isOffboarded && report.dry_run && (
        <Card
          flush
          title="Lock them out"
          description={`Blocks their logins, and revokes ${plural(report.token_count, "token")} and every console session. ${describeProgress(isRepeat)}`}
          footer={<Cli command={cli} />}
        >
          <Steps steps={report.steps} isPlan />
        </Card>
      )}
      {report.dry_run &&
        (decisions.keep_ssh_certificates || report.revoked.some(({ kind }) => kind === "certificate")) && (
          <Checkbox
            checked={!decisions.keep_ssh_certificates}
            onValue={(revokes) => onDecide({ keep_ssh_certificates: revokes ? undefined : true })}
          >
            Revoke their own SSH user certificates
          </Checkbox>
        )}
      <CreatedCard report={report} ticked={ticked} onTicked={setTicked} />
      <TaskError error={apply.error} />
      {(!isOffboarded || revoke.length > 0) && (
        <div class="flow-actions">
          {!isOffboarded && <Button href={scope.href("/people/person", { id: person.id })}>Cancel</Button>}
          <Button variant="danger" isBusy={apply.isRunning} disabled={isChecking} onClick={askAndApply}>
            {label}
          </Button>
        </div>
      )}
      {report.remaining.length > 0 && <RemainingCard {...report} />}
      <Notices tone="accent" title="Database and AWS accounts" items={report.reconciliations ?? []} />
      <RotationCard report={report} isChecking={isChecking} onCheck={onCheck} />
    </>
  );
}

function Outcome({ report: { person, dry_run, token_count, revoked, open_questions } }: { report: Offboarding }) {
  const isOpen = !!open_questions?.length;
  const counts = [
    token_count > 0 && `${plural(token_count, "token")} of their own`,
    revoked.length > 0 && `${plural(revoked.length, "credential")} that they created`,
  ].filter(Boolean);
  return (
    <Banner
      tone={isOpen ? "warning" : "success"}
      title={<SafeText text={`${person.name} is locked out${isOpen ? " of the linked logins" : ""}`} />}
    >
      {!dry_run && counts.length > 0 && `Revoked ${counts.join(" and ")}. `}
      The lists below show what is left to do.
    </Banner>
  );
}

function QuestionsCard({
  report: { person, open_questions = [] },
  decisions: { rule_out = [] },
  onDecide,
  onCheck,
}: FlowProps) {
  const [link, setLink] = useState<LinkChange>();
  const questions = open_questions.filter(({ id }) => !rule_out.includes(id));
  if (questions.length + rule_out.length === 0) return null;
  return (
    <>
      <Card
        flush
        title="Open questions"
        description="Link what is theirs, and rule out the rest. Until then, the lists below may be incomplete."
        actions={
          rule_out.length > 0 && (
            <Button size="small" onClick={() => onDecide({ rule_out: undefined })}>
              Reopen {plural(rule_out.length, "question")}
            </Button>
          )
        }
      >
        {questions.length === 0 && <p class="line muted">None is left.</p>}
        <Questions
          label="Open questions"
          questions={questions}
          onLink={setLink}
          action={({ id }) => (
            <Button size="small" onClick={() => onDecide({ rule_out: [...rule_out, id] })}>
              Rule out
            </Button>
          )}
        />
      </Card>
      {link && (
        <LinkDialog
          {...link}
          person={person}
          onDone={({ id }) => (id === person.id ? onCheck() : setQuery({ id }))}
          onClose={() => setLink(undefined)}
        />
      )}
    </>
  );
}

interface CreatedCardProps {
  report: Offboarding;
  ticked: ReadonlySet<string>;
  onTicked: (ids: ReadonlySet<string>) => void;
}

function CreatedCard({ report: { created, unknown }, ticked, onTicked }: CreatedCardProps) {
  const ordinary = created.filter(({ caution }) => !caution).map(({ id }) => id);
  const isAllTicked = ordinary.every((id) => ticked.has(id));
  const toggle = (id: string, isTicked: boolean) =>
    onTicked(new Set(isTicked ? [...ticked, id] : [...ticked].filter((other) => other !== id)));
  const columns: Column<Credential>[] = [
    {
      header: "Revoke",
      cell: (credential) => (
        <Checkbox checked={ticked.has(credential.id)} onValue={(isTicked) => toggle(credential.id, isTicked)}>
          <CredentialName credential={credential} />
          {credential.caution && (
            <span class="small caution">
              <Sentence text={credential.caution} />
            </span>
          )}
        </Checkbox>
      ),
    },
    ...CREDENTIAL_TIMES,
  ];
  return (
    <Card
      flush
      title="Credentials that they created"
      description={
        created.length > 0 &&
        "They may have a copy of these, which stay valid unless you select them. Replace those that are in use first."
      }
      actions={
        ordinary.length > 1 && (
          <Button size="small" onClick={() => onTicked(new Set(isAllTicked ? [] : [...ticked, ...ordinary]))}>
            {isAllTicked
              ? "Select none"
              : ordinary.length < created.length
                ? "Select all without a caution"
                : "Select all"}
          </Button>
        )
      }
    >
      <Table
        label="Credentials that they created"
        columns={columns}
        rows={created}
        rowKey={({ id }) => id}
        isSelected={({ id }) => ticked.has(id)}
        empty={
          <p class="line muted">
            {unknown.length > 0 ? "None was found, but the search is incomplete." : "None is still valid."}
          </p>
        }
      />
    </Card>
  );
}

function RemainingCard({ remaining }: Offboarding) {
  return (
    <Card flush title="Access to remove elsewhere" description="Offboarding does not change these.">
      <ul class="line-list" aria-label="Access to remove elsewhere">
        {remaining.map(({ kind, name, advice, person_id, namespace }) => (
          <li class="line">
            <span class="two-lines grow">
              <span class="row wrap">
                <span class="medium">
                  <SafeText text={name} />
                </span>
                <Badge>{REMAINING_KINDS.get(kind) ?? kind}</Badge>
              </span>
              <span class="muted small">
                <Sentence text={advice} />
              </span>
            </span>
            {person_id && (
              <Button size="small" href={href("/people/person", { namespace, id: person_id })}>
                Open
              </Button>
            )}
          </li>
        ))}
      </ul>
    </Card>
  );
}

const ROTATION_COLUMNS: Column<RotationItem>[] = [
  {
    header: "Secret",
    cell: ({ path, reason }) => (
      <span class="row checklist-item">
        <Icon icon={Circle} />
        <span class="two-lines">
          <Code text={printedPath(path)} />
          <span class="muted small">
            <Sentence text={reason} />
          </span>
        </span>
      </span>
    ),
  },
  {
    header: "Value",
    cell: ({ is_certain }) => (
      <Badge tone={is_certain ? "danger" : "warning"} dot>
        {is_certain ? "In use" : "May be in use"}
      </Badge>
    ),
  },
  { header: "Last access", from: 640, align: "right", cell: ({ last_ms }) => <Time ms={last_ms} /> },
];

function RotationCard({ report, isChecking, onCheck }: Pick<FlowProps, "report" | "isChecking" | "onCheck">) {
  const { rotate, exposure_identity: identity, unknown } = report;
  const { caller } = useSession();
  return (
    <Card
      flush
      title="Rotation checklist"
      description={
        !!rotate?.length &&
        `They may know the value of ${plural(rotate.length, "secret")}. A secret leaves this list once you rotate it.`
      }
      actions={
        <>
          <Button size="small" icon={RotateCw} label="Check again" isBusy={isChecking} onClick={onCheck} />
          {caller.can_audit && (
            <Button size="small" icon={ListChecks} href={href("/reports/exposure", { identity })}>
              Exposure report
            </Button>
          )}
        </>
      }
    >
      <Table
        label="Rotation checklist"
        columns={ROTATION_COLUMNS}
        rows={rotate ?? []}
        rowKey={({ path }) => path}
        rowHref={({ path }) => secretHref(path)}
        empty={
          rotate && unknown.length === 0 ? (
            <EmptyState icon={ShieldCheck} tone="success" title="Nothing to rotate">
              No value that they read or wrote is still in use.
            </EmptyState>
          ) : (
            <p class="line muted">{rotate ? "No secret was found, but the search is incomplete." : "Unknown."}</p>
          )
        }
      />
    </Card>
  );
}
