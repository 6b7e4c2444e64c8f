// Acts as the user's browser: `browser.mjs USER URL` follows redirects, keeps cookies, and submits the provider's login and
// consent forms.
const [user, start] = process.argv.slice(2);
const cookies = new Map();
let url = new URL(start);
let form;

for (let step = 0; step < 20; step++) {
  const response = await fetch(url, {
    method: form ? "POST" : "GET",
    body: form,
    redirect: "manual",
    headers: { cookie: [...cookies.values()].join("; ") },
  });
  for (const cookie of response.headers.getSetCookie()) {
    cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
  }
  const page = await response.text();
  const action = page.match(/<form[^>]* action="([^"]+)"/)?.[1];
  const prompt = page.match(/name="prompt" value="([^"]+)"/)?.[1];
  const next = response.headers.get("location") ?? action;
  if (!next) {
    console.log(page);
    process.exit(response.ok ? 0 : 1);
  }
  url = new URL(next, url);
  form = prompt && new URLSearchParams({ prompt, login: user, password: "any" });
}
throw new Error("too many redirects");
