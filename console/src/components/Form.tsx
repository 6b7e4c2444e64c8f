import { ChevronDown, FileUp, Search } from "lucide";
import {
  type ComponentChildren,
  createContext,
  type InputHTMLAttributes,
  type Ref,
  type TextareaHTMLAttributes,
} from "preact";
import { useContext, useId, useState } from "preact/hooks";
import { visibleText } from "../lib/invisible";
import { keepLineEndings, withLineFeeds } from "../lib/lineEndings";
import { Icon, type IconNode } from "./Icon";

/** The attributes that connect a control to the label and hint of its `Field`. */
const FieldContext = createContext<{ id?: string; "aria-describedby"?: string; "aria-invalid"?: boolean }>({});

/** Browsers must not store, correct or upload what is typed here. */
const PRIVATE = { autocomplete: "off", autocapitalize: "off", spellcheck: false } as const;

interface FieldProps {
  label: string;
  hint?: ComponentChildren;
  error?: string | undefined;
  children: ComponentChildren;
}

/** Labels the one `Input`, `TextArea` or `Select` in it. */
export function Field({ label, hint, error, children }: FieldProps) {
  const id = useId();
  const note = error || hint;
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <FieldContext.Provider
        value={{ id, "aria-describedby": note ? `${id}-note` : undefined, "aria-invalid": !!error }}
      >
        {children}
      </FieldContext.Provider>
      {note && (
        <p id={`${id}-note`} class={error ? "field-error" : "muted"}>
          {note}
        </p>
      )}
    </div>
  );
}

interface TextControlProps<E> {
  value: string;
  onValue: (value: string) => void;
  mono?: boolean;
  class?: string;
  ref?: Ref<E>;
}

type InputProps = TextControlProps<HTMLInputElement> &
  Omit<InputHTMLAttributes<HTMLInputElement>, "value" | "class" | "ref" | "role" | "type" | "list"> & { type?: string };

export function Input({ onValue, mono, class: extra = "", type = "text", ...attributes }: InputProps) {
  return (
    <input
      {...PRIVATE}
      {...useContext(FieldContext)}
      {...attributes}
      type={type as "text"}
      class={`input ${mono ? "mono" : ""} ${extra}`}
      onInput={(event) => onValue(event.currentTarget.value)}
    />
  );
}

type TextAreaProps = TextControlProps<HTMLTextAreaElement> &
  Omit<TextareaHTMLAttributes<HTMLTextAreaElement>, "value" | "class" | "ref">;

export function TextArea({ value, onValue, mono, class: extra = "", ...attributes }: TextAreaProps) {
  return (
    <textarea
      {...PRIVATE}
      {...useContext(FieldContext)}
      {...attributes}
      class={`input ${mono ? "mono" : ""} ${extra}`}
      value={withLineFeeds(value)}
      onInput={(event) => onValue(keepLineEndings(value, event.currentTarget.value))}
    />
  );
}

/** An input with a magnifier. `label` is its accessible name, and `children` appear at its right end. */
export function SearchInput({ label, children, ...props }: InputProps & { label: string }) {
  return (
    <div class="search-input">
      <Icon icon={Search} size={14} />
      <Input type="search" aria-label={label} placeholder={label} {...props} />
      {children}
    </div>
  );
}

export interface Choice<T extends string> {
  value: T;
  label: string;
  icon?: IconNode;
}

interface ChoiceProps<T extends string> {
  value: T;
  onValue: (value: T) => void;
  options: readonly Choice<T>[];
}

/** Outside a `Field` it needs a `label`. */
export function Select<T extends string>(props: ChoiceProps<T> & { label?: string; disabled?: boolean }) {
  return (
    <div class="select">
      <select
        {...useContext(FieldContext)}
        class="input"
        aria-label={props.label}
        disabled={props.disabled}
        value={props.value}
        onChange={(event) => props.onValue(event.currentTarget.value as T)}
      >
        {props.options.map(({ value, label }) => (
          <option key={value} value={value}>
            {visibleText(label)}
          </option>
        ))}
      </select>
      <Icon icon={ChevronDown} size={14} />
    </div>
  );
}

/** A choice among a few options that are all visible. */
export function Segmented<T extends string>(props: ChoiceProps<T> & { label: string; size?: "small" }) {
  const { label, value, onValue, options, size = "" } = props;
  const name = useId();
  return (
    <div class={`segmented ${size}`} role="radiogroup" aria-label={label}>
      {options.map((choice) => (
        <label key={choice.value}>
          <input type="radio" name={name} checked={choice.value === value} onChange={() => onValue(choice.value)} />
          {choice.icon && <Icon icon={choice.icon} size={14} />}
          {choice.label}
        </label>
      ))}
    </div>
  );
}

interface CheckboxProps {
  checked: boolean;
  onValue: (checked: boolean) => void;
  hint?: ComponentChildren;
  disabled?: boolean;
  /** The accessible name, if there are no children. */
  label?: string;
  children?: ComponentChildren;
}

export function Checkbox({ checked, onValue, hint, disabled, label, children }: CheckboxProps) {
  return (
    <label class="checkbox">
      <input
        type="checkbox"
        aria-label={label}
        checked={checked}
        disabled={disabled}
        onChange={(event) => onValue(event.currentTarget.checked)}
      />
      {children && (
        <span>
          {children}
          {hint && <span class="checkbox-hint">{hint}</span>}
        </span>
      )}
    </label>
  );
}

/** A target for choosing or dropping one file. */
export function FileDrop({ label, hint, onFile }: { label: string; hint: string; onFile: (file: File) => void }) {
  const [isDragging, setDragging] = useState(false);
  return (
    <label class={`file-drop ${isDragging ? "dragging" : ""}`}>
      <Icon icon={FileUp} size={20} />
      <span class="medium">{visibleText(label)}</span>
      <span class="muted small">{hint}</span>
      <input
        type="file"
        onDragEnter={() => setDragging(true)}
        onDragLeave={() => setDragging(false)}
        onDrop={() => setDragging(false)}
        onChange={({ currentTarget: input }) => {
          const file = input.files?.[0];
          if (file) onFile(file);
          // Choosing the same file again must fire another event.
          input.value = "";
        }}
      />
    </label>
  );
}
