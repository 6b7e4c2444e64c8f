// A real OpenLDAP on loopback. The user alice is in the group dev, and bob in none.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { machine, tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect } from "@playwright/test";
import { REPOSITORY } from "./cluster";
import { freePort } from "./ports";

const run = promisify(execFile);

export const BIND_DN = "cn=conclave,dc=example,dc=org";
export const BIND_PASSWORD = "service-account-password";
export const USER_DN = "ou=people,dc=example,dc=org";
export const GROUP_DN = "ou=groups,dc=example,dc=org";

const userEntry = (name: string) =>
  `dn: uid=${name},${USER_DN}\nobjectClass: inetOrgPerson\nuid: ${name}\ncn: ${name}\nsn: ${name}\nuserPassword: ${name}-password`;

const ENTRIES = [
  "dn: dc=example,dc=org\nobjectClass: domain\ndc: example",
  `dn: ${USER_DN}\nobjectClass: organizationalUnit\nou: people`,
  `dn: ${GROUP_DN}\nobjectClass: organizationalUnit\nou: groups`,
  `dn: ${BIND_DN}\nobjectClass: person\ncn: conclave\nsn: conclave\nuserPassword: ${BIND_PASSWORD}`,
  ...["alice", "bob"].map(userEntry),
  `dn: cn=dev,${GROUP_DN}\nobjectClass: groupOfNames\ncn: dev\nmember: uid=alice,${USER_DN}`,
];

const configuration = (programs: string) => [
  ...["core", "cosine", "inetorgperson", "nis"].map((name) => `include ${programs}/etc/ldap/schema/${name}.schema`),
  ...[`modulepath ${programs}/usr/lib/ldap`, "moduleload back_mdb", "loglevel 0"],
  ...["TLSCertificateFile server.pem", "TLSCertificateKeyFile server.key"],
  ...["database mdb", "dbnosync", "directory .", "suffix dc=example,dc=org"],
];

export class Directory {
  private constructor(
    /** It also offers StartTLS. */
    readonly url: string,
    readonly ca: string,
    private readonly files: string,
    private readonly server: ChildProcess,
  ) {}

  static async start(): Promise<Directory> {
    const cwd = mkdtempSync(join(tmpdir(), "conclave-openldap-"));
    const programs = (await run(join(REPOSITORY, "scripts/install-openldap"))).stdout.trim();
    const newCertificate = (name: string, options: string) => {
      const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name}`;
      return run("openssl", `${request} -keyout ${name}.key -out ${name}.pem ${options}`.split(" "), { cwd });
    };
    await newCertificate("ca", "-days 1");
    const extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    await newCertificate("server", `-CA ca.pem -CAkey ca.key ${extensions}`);
    writeFileSync(join(cwd, "slapd.conf"), `${configuration(programs).join("\n")}\n`);
    writeFileSync(join(cwd, "entries.ldif"), `${ENTRIES.join("\n\n")}\n`);
    const slapd = join(programs, "usr/sbin/slapd");
    const env = { PATH: process.env.PATH, LD_LIBRARY_PATH: join(programs, `usr/lib/${machine()}-linux-gnu`) };
    await run(slapd, ["-T", "add", "-f", "slapd.conf", "-l", "entries.ldif"], { cwd, env });
    const port = await freePort();
    const url = `ldap://127.0.0.1:${port}`;
    const options = ["--pdeathsig=KILL", slapd, "-d", "0", "-f", "slapd.conf", "-h", url];
    const server = spawn("setpriv", options, { cwd, env, stdio: "ignore" });
    await expect(async () => {
      const socket = connect(port, "127.0.0.1");
      await once(socket, "connect");
      socket.destroy();
    }).toPass({ timeout: 30_000 });
    return new Directory(url, readFileSync(join(cwd, "ca.pem"), "utf8"), cwd, server);
  }

  async stop(): Promise<void> {
    if (this.server.kill("SIGKILL")) await once(this.server, "exit");
    rmSync(this.files, { recursive: true, force: true });
  }
}
