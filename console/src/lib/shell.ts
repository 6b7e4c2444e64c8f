// Builds the command lines that the console shows. Users paste them into a shell, so every argument is quoted.

import { isInvisible } from "./invisible";

/** An argument, or several. Absent and false ones are left out. */
export type Argument = string | number | false | null | undefined | readonly Argument[];

/** `command("conclave", "get", name, option("--version", version))`. */
export function command(...parts: Argument[]): string {
  return parts
    .map((part): string => {
      if (typeof part === "string" || typeof part === "number") return quote(String(part));
      return part ? command(...part) : "";
    })
    .filter(Boolean)
    .join(" ");
}

/** An option with its value, or nothing if the value is absent or empty. */
export function option(name: string, value: string | number | null | undefined): Argument {
  if (value === undefined || value === null || value === "") return undefined;
  return String(value).startsWith("-") ? `${name}=${value}` : [name, value];
}

/** Quotes one word for bash and zsh. Invisible characters are written as escapes. */
export function quote(word: string): string {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  if (![...word].some(isInvisible)) return `'${word.replaceAll("'", "'\\''")}'`;
  const escaped = [...word].map((character) => {
    if (!isInvisible(character) && !"'\\!".includes(character)) return character;
    const bytes = [...new TextEncoder().encode(character)];
    return bytes.map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  });
  return `$'${escaped.join("")}'`;
}
