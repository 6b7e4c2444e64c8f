// Shows the CLI equivalent of a page or an action. Build the commands with `command` from lib/shell.

import { SquareTerminal } from "lucide";
import { useState } from "preact/hooks";
import { Button, CopyButton } from "./Button";
import { Dialog } from "./Dialog";

export interface CliExample {
  label: string;
  command: string;
}

/** One command, or one per line, with a copy button. */
export function Cli({ command }: { command: string }) {
  return (
    <div class="cli">
      <code>
        {command.split("\n").map((line) => (
          <span class="cli-line">
            {line.split(/( +)/).map((part, index) => (index % 2 ? part : <span class="cli-word">{part}</span>))}
          </span>
        ))}
      </code>
      <CopyButton text={command} label="Copy the command" />
    </div>
  );
}

/** A button that lists the commands for what a page shows and does. */
export function CliButton({ examples }: { examples: readonly CliExample[] }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant="ghost" icon={SquareTerminal} onClick={() => setOpen(true)}>
        CLI
      </Button>
      {isOpen && (
        <Dialog title="Do this from the CLI" onClose={() => setOpen(false)} size="medium">
          {examples.map(({ label, command }) => (
            <div class="field">
              <span class="medium small">{label}</span>
              <Cli command={command} />
            </div>
          ))}
        </Dialog>
      )}
    </>
  );
}
