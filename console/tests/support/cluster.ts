// A `conclave dev` cluster behind a load balancer, and a client of its APIs that has the root token.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { Agent, request } from "node:https";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import { expect } from "@playwright/test";
import { Balancer } from "./balancer";

export const REPOSITORY = resolve(import.meta.dirname, "../../..");
export const PROGRAM = resolve(REPOSITORY, process.env.CONCLAVE_TESTED_PROGRAM ?? "target/debug/conclave");

// biome-ignore lint/suspicious/noExplicitAny: tests assert the shape of responses, instead of declaring it.
export type Json = any;

export interface ClusterOptions {
  nodes: number;
  /** Adds the data of `conclave dev --demo`, with the users ada, grace and linus. */
  demo?: boolean;
  seal?: "shamir";
  /** Configuration keys, such as `{ "console.idle_timeout_ms": 2000 }`. */
  settings?: Record<string, string | number | boolean>;
}

/** The output of `conclave dev --json`. */
interface ClusterInfo {
  nodes: { api: string; pid: number; config: string }[];
  ca: string;
  client_cert: string;
  client_key: string;
  root_token: string;
  unseal_keys?: string[];
  scaleway: { secret_key: string; project_id: string };
  console_link: string;
}

interface CallOptions {
  method?: string;
  /** By default the root token. */
  token?: string;
  /** A node's index. By default the request goes through the balancer. */
  node?: number;
  /** Replaces the token. */
  headers?: Record<string, string>;
}

export class Cluster {
  #agent: Agent;

  private constructor(
    readonly info: ClusterInfo,
    readonly directory: string,
    private readonly dev: ChildProcess,
    private readonly balancer: Balancer,
  ) {
    this.#agent = new Agent({ ca: readFileSync(info.ca) });
  }

  static async start({ nodes, demo, seal, settings = {} }: ClusterOptions): Promise<Cluster> {
    const directory = mkdtempSync(join(tmpdir(), "conclave-console-"));
    const dev = spawn(PROGRAM, [
      ...["dev", "--json", "--port-base=0", `--nodes=${nodes}`, `--data-dir=${join(directory, "cluster")}`],
      ...(demo ? ["--demo"] : []),
      ...(seal ? [`--seal=${seal}`] : []),
      ...Object.entries(settings).map(([key, value]) => `--set=${key}=${value}`),
    ]);
    process.once("exit", () => dev.kill());
    const info: ClusterInfo = JSON.parse(await firstLine(dev));
    return new Cluster(info, directory, dev, await Balancer.start(info.nodes.map(({ api }) => portOf(api))));
  }

  /** The origin of the balancer. */
  get url(): string {
    return `https://127.0.0.1:${this.balancer.port}`;
  }

  /** Sends a request, by default a POST if it has a body. */
  async send(path: string, body?: unknown, options: CallOptions = {}): Promise<{ status: number; body: Json }> {
    const origin = options.node === undefined ? this.url : this.#node(options.node).api;
    const method = options.method ?? (body === undefined ? "GET" : "POST");
    const headers = options.headers ?? { "X-Vault-Token": options.token ?? this.info.root_token };
    const sent = request(origin + path, { method, headers, agent: this.#agent });
    const [response] = await once(sent.end(JSON.stringify(body)), "response");
    return { status: response.statusCode, body: JSON.parse((await text(response)) || "null") };
  }

  /** Calls a route of the native API, and expects it to succeed. */
  native(route: string, body?: unknown, options?: CallOptions): Promise<Json> {
    return this.#call(`/conclave/v1/${route}`, body, options);
  }

  /** Calls a route of Vault's API, and expects it to succeed. */
  vault(path: string, body?: unknown, options?: CallOptions): Promise<Json> {
    return this.#call(`/v1/${path}`, body, options);
  }

  /** Writes a version to the default mount. */
  async put(secret: string, value: string | Buffer, { activate = true } = {}): Promise<void> {
    await this.native("store/put", { secret, value: Buffer.from(value).toString("base64"), activate });
  }

  /** Reads the active version from the default mount. */
  async get(name: string): Promise<Buffer> {
    const { secrets } = await this.native("store/get", { secrets: [{ name }] });
    return Buffer.from(secrets[0].value, "base64");
  }

  /** Creates a token that has this policy, or otherwise the root policy. */
  async createToken(policy?: string): Promise<{ token: string; accessor: string }> {
    const name = policy ? `test-${crypto.randomUUID()}` : "root";
    if (policy) await this.vault(`sys/policies/acl/${name}`, { policy });
    const { auth } = await this.vault("auth/token/create", { policies: [name] });
    return { token: auth.client_token, accessor: auth.accessor };
  }

  /** The newest audit entries that match a selection of `audit/search`. */
  async audit(selection: object): Promise<Json[]> {
    return (await this.native("audit/search", { selection, limit: 1000, newest_first: true })).records;
  }

  /** Runs a shell command in which `conclave` is an administrator of this cluster, and returns its output. */
  async shell(command: string): Promise<string> {
    const env = {
      PATH: process.env.PATH,
      HOME: this.directory,
      PROGRAM,
      CONCLAVE_ADDRESSES: this.info.nodes.map(({ api }) => api).join(","),
      CONCLAVE_CA: this.info.ca,
      CONCLAVE_CLIENT_CERT: this.info.client_cert,
      CONCLAVE_CLIENT_KEY: this.info.client_key,
    };
    const script = `conclave() { "$PROGRAM" "$@"; }; ${command}`;
    return (await promisify(execFile)("bash", ["-c", script], { env, cwd: this.directory })).stdout;
  }

  /** Waits for a leader, and returns its index. */
  async leader(): Promise<number> {
    let leader = -1;
    await expect(async () => {
      leader = (await Promise.all(this.info.nodes.map((_, node) => this.state(node)))).indexOf("leader");
      expect(leader).not.toBe(-1);
    }).toPass({ timeout: 60_000 });
    return leader;
  }

  /** A node's health state, or `down`. */
  state(node: number): Promise<string> {
    return this.send("/conclave/v1/health", undefined, { node }).then(
      ({ body }) => body.state,
      () => "down",
    );
  }

  /** Makes the balancer prefer a node, and closes its connections. */
  routeTo(node: number): void {
    this.balancer.prefer(portOf(this.#node(node).api));
  }

  async kill(node: number): Promise<void> {
    process.kill(this.#node(node).pid, "SIGKILL");
    await expect.poll(() => this.state(node)).toBe("down");
  }

  /** Starts a killed node, and waits until it is in one of these states. `conclave dev` stops it with the others. */
  async restart(node: number, states = /^(leader|follower)$/): Promise<void> {
    const restarted = spawn(PROGRAM, ["server", "--config", this.#node(node).config], { stdio: "ignore" });
    this.#node(node).pid = restarted.pid ?? Number.NaN;
    await expect.poll(() => this.state(node), { timeout: 60_000 }).toMatch(states);
  }

  async stop(): Promise<void> {
    this.balancer.stop();
    this.#agent.destroy();
    if (this.dev.kill()) await once(this.dev, "exit");
    rmSync(this.directory, { recursive: true, force: true });
  }

  #node(index: number) {
    const node = this.info.nodes[index];
    if (!node) throw new Error(`there is no node ${index}`);
    return node;
  }

  async #call(path: string, body: unknown, options?: CallOptions): Promise<Json> {
    const response = await this.send(path, body, options);
    if (response.status >= 300) throw new Error(`${path}: ${response.status} ${JSON.stringify(response.body)}`);
    return response.body;
  }
}

const portOf = (url: string) => Number(new URL(url).port);

/** The first line of a program's output. Fails with its standard error if it exits before that. */
export function firstLine(program: ChildProcess): Promise<string> {
  return new Promise((resolve, reject) => {
    let errors = "";
    program.stderr?.on("data", (chunk) => {
      errors += chunk;
    });
    if (program.stdout) createInterface(program.stdout).once("line", resolve);
    program.once("error", reject).once("close", () => reject(new Error(`${program.spawnfile} exited: ${errors}`)));
  });
}
