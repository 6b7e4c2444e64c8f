// Uses a key on text that the user types. Plaintext is masked like a secret's value, and stays in this component.

import { Lock } from "lucide";
import { useEffect, useRef, useState } from "preact/hooks";
import { encodePath, vault } from "../../api/client";
import {
  Banner,
  Button,
  Card,
  Checkbox,
  Cli,
  CopyButton,
  EmptyState,
  ErrorBanner,
  Field,
  Input,
  SafeText,
  Select,
  TextArea,
} from "../../components";
import { decodeText, encodeText, fromBase64, toBase64 } from "../../lib/bytes";
import { useAction } from "../../lib/hooks";
import { option } from "../../lib/shell";
import { toOptions } from "../access/settings";
import { InvisibleWarning, MASKED_INPUT, MaskedText, RevealButton } from "../secrets/masking";
import { VALUE_LIFETIME_MS } from "../secrets/reading";
import { KEY_OPERATIONS, type KeyOperation, keyCommand, keyRoute, type OpenKey } from "./model";

/** An operation of the form. The route `verify` checks signatures and HMACs, which look alike. */
type Trial = KeyOperation | "verify-hmac";

const LABELS: Record<Trial, string> = {
  encrypt: "Encrypt",
  decrypt: "Decrypt",
  rewrap: "Rewrap",
  sign: "Sign",
  verify: "Verify a signature",
  hmac: "Compute an HMAC",
  "verify-hmac": "Verify an HMAC",
};

const DEFAULT_HASH = "sha2-256";
const HASHES = toOptions({ "sha2-256": "SHA-256", "sha2-384": "SHA-384", "sha2-512": "SHA-512" });

const EMPTY_FORM = {
  text: "",
  ciphertext: "",
  /** A signature or an HMAC. */
  proof: "",
  context: "",
  associatedData: "",
  hash: DEFAULT_HASH,
  isPkcs1: false,
};

type Form = typeof EMPTY_FORM;

interface Output {
  ciphertext?: string;
  plaintext?: string;
  signature?: string;
  hmac?: string;
  valid?: boolean;
}

/** What the key's type supports and the user may do. If they cannot read the type, the node decides. */
export function operationsOf({ description, allowed }: OpenKey): Trial[] {
  const [encrypts, signs] = [description?.supports_encryption ?? true, description?.supports_signing ?? true];
  const isSupported = {
    encrypt: encrypts,
    decrypt: encrypts,
    rewrap: encrypts,
    sign: signs,
    verify: signs,
    hmac: true,
  };
  const operations = KEY_OPERATIONS.filter((operation) => allowed.has(operation) && isSupported[operation]);
  return allowed.has("verify") ? [...operations, "verify-hmac"] : operations;
}

/** The fields that an operation has with this key. */
function fieldsOf({ description }: OpenKey, trial: Trial) {
  const [isCipher, isHmac] = [["encrypt", "decrypt", "rewrap"].includes(trial), trial.endsWith("hmac")];
  const mayBe = (pattern: RegExp) => !description || pattern.test(description.type);
  const ciphertext = trial === "decrypt" || trial === "rewrap";
  return {
    text: !ciphertext,
    ciphertext,
    proof: trial.startsWith("verify"),
    context: !isHmac && (description?.derived ?? true),
    associatedData: isCipher && trial !== "rewrap" && mayBe(/^(aes|chacha)/),
    hash: isHmac || (!isCipher && mayBe(/^(ecdsa|rsa)/)),
    isPkcs1: !isCipher && !isHmac && mayBe(/^rsa/),
  };
}

/** A policy may restrict the fields, so the body has none that is empty or has its default value. */
function describeRequest(key: OpenKey, trial: Trial, form: Form) {
  const fields = fieldsOf(key, trial);
  const given = <K extends keyof Form>(name: K) =>
    fields[name] && form[name] !== EMPTY_FORM[name] ? form[name] : undefined;
  const encode = (text: string | undefined) => (text === undefined ? undefined : toBase64(encodeText(text)));
  const operation = trial === "verify-hmac" ? "verify" : trial;
  const body = {
    [trial === "encrypt" ? "plaintext" : "input"]: fields.text ? encode(form.text) : undefined,
    ciphertext: given("ciphertext")?.trim(),
    [trial === "verify" ? "signature" : "hmac"]: given("proof")?.trim(),
    context: encode(given("context")),
    associated_data: encode(given("associatedData")),
    [trial === "hmac" ? "algorithm" : "hash_algorithm"]: given("hash"),
    signature_algorithm: given("isPkcs1") && "pkcs1v15",
  };
  const cli = keyCommand(
    operation,
    key,
    ["--file", fields.text ? "input.txt" : "ciphertext.txt"],
    fields.proof && (trial === "verify" ? ["--signature", "signature.txt"] : ["--hmac", "hmac.txt"]),
    option("--derive", given("context")),
    option("--associated-data", given("associatedData")),
    option("--hash", given("hash")),
    given("isPkcs1") && "--pkcs1v15",
  );
  return { path: encodePath(keyRoute(key, operation)), body, cli };
}

export function TryKey({ openKey: key }: { openKey: OpenKey }) {
  const trials = operationsOf(key);
  const [trial, setTrial] = useState(trials[0]);
  const [form, setForm] = useState(EMPTY_FORM);
  const [output, setOutput] = useState<Output>();
  /** A response is shown only if the form is as it was sent. */
  const editCount = useRef(0);
  const sending = useAction(async (sent: Trial) => {
    const count = editCount.current;
    const { path, body } = describeRequest(key, sent, form);
    setOutput(undefined);
    const { data } = await vault<{ data: Output }>(path, { body, namespace: key.mount.namespace });
    if (count === editCount.current) setOutput(data);
  });
  useEffect(() => {
    if (output?.plaintext === undefined) return;
    const timer = setTimeout(() => setOutput(undefined), VALUE_LIFETIME_MS);
    return () => clearTimeout(timer);
  }, [output]);
  function edit(changes: Partial<Form>) {
    editCount.current++;
    setForm((current) => ({ ...current, ...changes }));
    setOutput(undefined);
    sending.clearError();
  }
  /** The last result becomes the input of the operation that checks it. */
  function choose(chosen: Trial) {
    setTrial(chosen);
    edit({ ciphertext: output?.ciphertext ?? form.ciphertext, proof: output?.signature ?? output?.hmac ?? form.proof });
  }
  if (!trial) {
    return (
      <Card flush>
        <EmptyState icon={Lock} title="You may not use this key">
          That needs <code>update</code> on a path such as <code>encrypt/NAME</code> or <code>sign/NAME</code>.
        </EmptyState>
      </Card>
    );
  }
  return (
    <Card
      title="Try it"
      description="These are real calls. The audit log records that you used the key, but not your text."
      footer={<Cli command={describeRequest(key, trial, form).cli} />}
    >
      <form
        class="stack try-key"
        onSubmit={(event) => {
          event.preventDefault();
          void sending.run(trial);
        }}
      >
        {trial === "encrypt" && !key.description && key.allowed.has("upsert") && (
          <Banner tone="warning">You may not read this key. If it does not exist, encrypting creates it.</Banner>
        )}
        <Field label="Operation">
          <Select value={trial} onValue={choose} options={trials.map((value) => ({ value, label: LABELS[value] }))} />
        </Field>
        <Inputs openKey={key} trial={trial} form={form} onEdit={edit} />
        <div class="row">
          <Button type="submit" variant="primary" isBusy={sending.isRunning}>
            {LABELS[trial]}
          </Button>
        </div>
        <ErrorBanner error={sending.error} />
        {output && <Result output={output} />}
      </form>
    </Card>
  );
}

interface InputsProps {
  openKey: OpenKey;
  trial: Trial;
  form: Form;
  onEdit: (changes: Partial<Form>) => void;
}

function Inputs({ openKey: key, trial, form, onEdit }: InputsProps) {
  const fields = fieldsOf(key, trial);
  const [isRevealed, setRevealed] = useState(false);
  const bind = (name: Exclude<keyof Form, "isPkcs1">) => ({
    value: form[name],
    onValue: (value: string) => onEdit({ [name]: value }),
  });
  const encoded = { mono: true, required: true, rows: 3, placeholder: "vault:v1:…" };
  return (
    <>
      {fields.text && (
        <Field
          label="Text"
          hint={
            <>
              It is sent as UTF-8. <InvisibleWarning text={form.text} />
            </>
          }
        >
          <div class="row masked-field">
            <TextArea {...bind("text")} {...(!isRevealed && MASKED_INPUT)} mono rows={3} />
            <RevealButton name="the text" isRevealed={isRevealed} onClick={() => setRevealed(!isRevealed)} />
          </div>
        </Field>
      )}
      {fields.ciphertext && (
        <Field
          label="Ciphertext"
          hint={trial === "rewrap" && "The latest version encrypts it again, without revealing it."}
        >
          <TextArea {...bind("ciphertext")} {...encoded} />
        </Field>
      )}
      {fields.proof && (
        <Field label={trial === "verify" ? "Signature" : "HMAC"}>
          <TextArea {...bind("proof")} {...encoded} />
        </Field>
      )}
      {fields.context && (
        <Field label="Context" hint={key.description ? "It selects the derived key." : "Only for a derived key."}>
          <Input {...bind("context")} required={!!key.description} />
        </Field>
      )}
      {fields.associatedData && (
        <Field label="Associated data" hint="Optional. It is not encrypted, but decrypting needs the same text.">
          <Input {...bind("associatedData")} />
        </Field>
      )}
      {fields.hash && (
        <Field label="Hash">
          <Select {...bind("hash")} options={HASHES} />
        </Field>
      )}
      {fields.isPkcs1 && (
        <Checkbox checked={form.isPkcs1} onValue={(isPkcs1) => onEdit({ isPkcs1 })}>
          RSA with PKCS #1 v1.5 instead of PSS
        </Checkbox>
      )}
    </>
  );
}

function Result({ output: { valid, plaintext, ciphertext, signature, hmac } }: { output: Output }) {
  if (valid === true) return <Banner tone="success" title="It is valid for this text" />;
  if (valid === false) return <Banner tone="danger" title="It is not valid for this text and these options" />;
  if (plaintext !== undefined) return <Plaintext encoded={plaintext} />;
  const [label, text = ""] = ciphertext
    ? ["ciphertext", ciphertext]
    : signature
      ? ["signature", signature]
      : ["HMAC", hmac];
  return (
    <div class="credential" role="status" aria-label="Result">
      <code class="grow">
        <SafeText text={text} />
      </code>
      <CopyButton text={text} label={`Copy the ${label}`} />
    </div>
  );
}

function Plaintext({ encoded }: { encoded: string }) {
  const [isRevealed, setRevealed] = useState(false);
  const decoded = decodeText(fromBase64(encoded));
  const text = decoded ?? encoded;
  return (
    <div class="stack tight">
      {/* A live region would read the revealed value aloud. */}
      <section class="credential" aria-label="Result">
        <code class="grow">
          <MaskedText text={text} isRevealed={isRevealed} />
        </code>
        <RevealButton
          name="the plaintext"
          size="small"
          isRevealed={isRevealed}
          onClick={() => setRevealed(!isRevealed)}
        />
        <CopyButton text={text} label="Copy the plaintext" />
      </section>
      <p class="muted small" role="status">
        {decoded === undefined && "It is binary data, so it is shown as base64. "}The page forgets the plaintext after
        two minutes.
      </p>
    </div>
  );
}
