import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** A TCP load balancer on loopback, which gives the nodes one origin. It uses the first port that accepts a connection. */
export class Balancer {
  #ports: number[];
  #clients = new Set<Socket>();
  #server = createServer({ noDelay: true }, (client) => {
    this.#clients.add(client);
    client.on("error", () => client.destroy()).on("close", () => this.#clients.delete(client));
    this.#forward(client, this.#ports);
  });

  private constructor(ports: number[]) {
    this.#ports = ports;
  }

  static async start(ports: number[]): Promise<Balancer> {
    const balancer = new Balancer(ports);
    await once(balancer.#server.listen(0, "127.0.0.1"), "listening");
    return balancer;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** Moves a port to the front, and closes all connections. */
  prefer(port: number): void {
    this.#ports = [port, ...this.#ports.filter((other) => other !== port)];
    for (const client of this.#clients) client.destroy();
  }

  stop(): void {
    this.#server.close();
    for (const client of this.#clients) client.destroy();
  }

  #forward(client: Socket, [port, ...others]: number[]): void {
    if (port === undefined) return void client.destroy();
    const node = connect({ port, host: "127.0.0.1", noDelay: true });
    const tryNext = () => this.#forward(client, others);
    node.once("error", tryNext).once("connect", () => {
      node.off("error", tryNext);
      node.on("error", () => client.destroy());
      client.on("close", () => node.destroy());
      client.pipe(node).pipe(client);
    });
  }
}
