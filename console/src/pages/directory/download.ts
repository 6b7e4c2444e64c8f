// Writes values as a file that an upload, and the CLI's import, read back byte for byte.

import { decodeText } from "../../lib/bytes";

export type DownloadFormat = "env" | "json";

/** Throws if the format cannot hold every value. The error names secrets, and never quotes a value. */
export function renderFile(
  format: DownloadFormat,
  values: readonly (readonly [name: string, bytes: Uint8Array])[],
): string {
  const problems: string[] = [];
  const lines = values.map(([name, bytes]) => {
    const text = decodeText(bytes);
    const line = text !== undefined && (format === "json" ? jsonLine(name, text) : envLine(name, text));
    if (!line) problems.push(text === undefined ? `${name} (binary data)` : name);
    return line;
  });
  if (problems.length > 0) {
    const names = problems.slice(0, 10).join(", ") + (problems.length > 10 ? ` and ${problems.length - 10} more` : "");
    const advice = format === "env" ? "JSON holds any name and text" : "Download binary data from its row";
    throw new Error(`nothing was downloaded, because this format cannot hold ${names}. ${advice}`);
  }
  return format === "json" ? `{\n${lines.join(",\n")}\n}\n` : `${lines.join("\n")}\n`;
}

const jsonLine = (name: string, text: string) => `  ${JSON.stringify(name)}: ${JSON.stringify(text)}`;

/** Readers of .env files share no escapes, so the text must be literal within one kind of quotes, as in `conclave export`. */
function envLine(name: string, text: string): string | undefined {
  if (!/^[A-Za-z_]\w*$/.test(name) || /[\r\0]|\\\\|\\$/.test(text)) return undefined;
  if (text.includes("${") && text.lastIndexOf("}") > text.indexOf("${")) return undefined;
  if (!text.includes("'")) return `${name}='${text}'`;
  return /["$`\\]/.test(text) ? undefined : `${name}="${text}"`;
}
