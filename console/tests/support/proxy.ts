import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:https";
import type { AddressInfo } from "node:net";
import { dirname, join } from "node:path";
import type { Cluster } from "./cluster";

/** Starts a reverse proxy on loopback that replaces `Host` by the cluster's, as nginx does by default. */
export async function startRewritingProxy(cluster: Cluster): Promise<{ url: string; stop: () => void }> {
  const nodeFile = (name: string) => readFileSync(join(dirname(cluster.info.nodes[0]?.config ?? ""), name));
  const [ca, { host }] = [readFileSync(cluster.info.ca), new URL(cluster.url)];
  const server = createServer({ cert: nodeFile("api.pem"), key: nodeFile("api.key") }, (incoming, outgoing) => {
    const options = { ca, method: incoming.method, headers: { ...incoming.headers, host } };
    const forwarded = request(cluster.url + incoming.url, options, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
    });
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, stop: () => server.close().closeAllConnections() };
}
