import { expect, test } from "@playwright/test";
import { encodeText } from "../../src/lib/bytes";
import { renderFile } from "../../src/pages/directory/download";

const render = (format: "env" | "json", name: string, text: string) => renderFile(format, [[name, encodeText(text)]]);

test("a .env download has only values that are literal within quotes", () => {
  expect(render("env", "A", '$(id) "x"\n')).toBe(`A='$(id) "x"\n'\n`);
  expect(render("env", "A", "it's")).toBe(`A="it's"\n`);
  for (const text of ["'$(id)", "'`id`", "a\r", "a\\", "a\\\\b", "$" + "{B}", "\0"]) {
    expect(() => render("env", "A", text), text).toThrow("cannot hold A.");
    expect(JSON.parse(render("json", "A", text))).toEqual({ A: text });
  }
  for (const name of ["a/b", "1A", "A=B", "A\n"]) expect(() => render("env", name, "x"), name).toThrow("cannot hold");
});
