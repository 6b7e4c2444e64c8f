// Bundles the console: `node build.mjs [--watch] [DIRECTORY]`. It writes index.html, licences.txt and assets with hashed
// names, and a .gz file next to each text file. It fails if a first visit would download more than the size limit.
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { context } from "esbuild";

const DOWNLOAD_BYTES_MAX = 200_000;

const root = dirname(fileURLToPath(import.meta.url));
const isWatching = process.argv.includes("--watch");
const output = resolve(process.argv.slice(2).find((argument) => argument !== "--watch") ?? join(root, "dist"));

/** Writes a file, and returns the number of bytes that a browser downloads for it. */
function write(name, contents) {
  writeFileSync(join(output, name), contents);
  if (name.endsWith(".woff2")) return contents.length;
  const compressed = gzipSync(contents, { level: 9 });
  writeFileSync(join(output, `${name}.gz`), compressed);
  return compressed.length;
}

/** The licence texts of the packages that the bundle contains. */
function licences(inputs) {
  const directories = new Set(inputs.map((path) => path.match(/^.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0]));
  const texts = [...directories].filter(Boolean).map((directory) => {
    const read = (name) => readFileSync(join(root, directory, name), "utf8");
    const { name, version, license } = JSON.parse(read("package.json"));
    const file = readdirSync(join(root, directory)).find((entry) => /^licen[cs]e/i.test(entry));
    if (!file) throw new Error(`${name} has no licence file`);
    return `${name} ${version} (${license})\n\n${read(file).trim()}\n`;
  });
  return texts.sort().join(`\n${"-".repeat(80)}\n\n`);
}

function writeBundle({ errors, outputFiles, metafile }) {
  if (errors.length > 0) return undefined;
  rmSync(join(output, "assets"), { recursive: true, force: true });
  mkdirSync(join(output, "assets"), { recursive: true });
  const names = outputFiles.map((file) => relative(output, file.path));
  const page = readFileSync(join(root, "src/index.html"), "utf8").replace(/\{\{(.+?)\*(.+?)\}\}/g, (_, start, end) => {
    const name = names.find((candidate) => candidate.startsWith(`assets/${start}`) && candidate.endsWith(end));
    if (!name) throw new Error(`index.html names ${start}*${end}, which the bundle lacks`);
    return `/ui/${name}`;
  });
  let bytes = write("index.html", page);
  for (const [index, file] of outputFiles.entries()) bytes += write(names[index], file.contents);
  write("licences.txt", licences(Object.keys(metafile.inputs)));
  console.log(`console: ${bytes} of at most ${DOWNLOAD_BYTES_MAX} bytes compressed, with fonts`);
  return bytes > DOWNLOAD_BYTES_MAX ? { errors: [{ text: "the bundle exceeds its size limit" }] } : undefined;
}

const bundler = await context({
  absWorkingDir: root,
  entryPoints: { console: "src/main.tsx" },
  outdir: join(output, "assets"),
  publicPath: "/ui/assets",
  entryNames: "[name]-[hash]",
  assetNames: "[name]-[hash]",
  loader: { ".woff2": "file", ".svg": "file", ".md": "text" },
  target: ["chrome123", "firefox128", "safari17.5"],
  format: "esm",
  bundle: true,
  minify: true,
  legalComments: "none",
  metafile: true,
  write: false,
  logLevel: "warning",
  plugins: [{ name: "write", setup: (build) => build.onEnd(writeBundle) }],
});
if (isWatching) {
  await bundler.watch();
} else {
  // esbuild has already printed the errors.
  await bundler.rebuild().catch(() => {
    process.exitCode = 1;
  });
  await bundler.dispose();
}
