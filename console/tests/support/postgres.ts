// A real PostgreSQL on loopback, with its data in a temporary directory.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { expect } from "@playwright/test";
import { REPOSITORY } from "./cluster";
import { freePort } from "./ports";

/** Options of `setpriv`. PostgreSQL refuses to run as root, but must read its programs in root's cache. */
const AS_NOBODY = [
  ...["--reuid=65534", "--regid=65534", "--clear-groups", "--securebits=+no_setuid_fixup"],
  ...["--inh-caps=+dac_override", "--ambient-caps=+dac_override"],
];
const run = promisify(execFile);

export const ADMIN_PASSWORD = "the-admin-password";

export class Postgres {
  private constructor(
    readonly port: number,
    private readonly psql: string,
    private readonly directory: string,
    private readonly server: ChildProcess,
  ) {}

  static async start(): Promise<Postgres> {
    const directory = mkdtempSync(join(tmpdir(), "conclave-postgres-"));
    const programs = dirname((await run(join(REPOSITORY, "scripts/install-postgres"))).stdout.trim());
    writeFileSync(join(directory, "password"), ADMIN_PASSWORD);
    const launch = (name: string) => [
      ...(process.getuid?.() === 0 ? AS_NOBODY : []),
      "--pdeathsig=QUIT",
      join(programs, name),
    ];
    const setup = ["--no-sync", "--auth=scram-sha-256", "--username=admin", "--pwfile=password", "data"];
    await run("setpriv", [...launch("initdb"), ...setup], { cwd: directory });
    const port = await freePort();
    const settings = ["-D", "data", "-F", "-h", "127.0.0.1", "-p", String(port), "-k", ""];
    const server = spawn("setpriv", [...launch("postgres"), ...settings], { cwd: directory, stdio: "ignore" });
    const postgres = new Postgres(port, join(programs, "psql"), directory, server);
    await expect(() => postgres.query("SELECT 1")).toPass({ timeout: 30_000 });
    return postgres;
  }

  /** Returns the rows, one on each line. */
  async query(sql: string, user = "admin", password = ADMIN_PASSWORD): Promise<string> {
    const options = ["-XAt", "-h", "127.0.0.1", "-p", String(this.port), "-U", user, "-d", "postgres", "-c", sql];
    const env = { PATH: process.env.PATH, PGPASSWORD: password };
    return (await run(this.psql, options, { env })).stdout.trim();
  }

  async stop(): Promise<void> {
    if (this.server.kill("SIGQUIT")) await once(this.server, "exit");
    rmSync(this.directory, { recursive: true, force: true });
  }
}
