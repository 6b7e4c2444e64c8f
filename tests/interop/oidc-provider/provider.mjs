// Runs an OpenID provider on a free loopback port, and prints its issuer URL. Its development login form accepts any user.
// `provider.mjs REDIRECT_URI` registers a web application, such as the console, instead of the CLI.
import { createServer } from "node:http";
import Provider from "oidc-provider";

// The provider prints notices there, and standard output is for the URL.
console.info = console.error;

const [webRedirectUri] = process.argv.slice(2);

const server = createServer().listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: "conclave",
        client_secret: "client-secret",
        // A native application may use any port in a loopback redirect URI.
        application_type: webRedirectUri ? "web" : "native",
        redirect_uris: [webRedirectUri ?? "http://localhost:8250/oidc/callback"],
      },
    ],
  });
  server.on("request", provider.callback());
  console.log(issuer);
});
