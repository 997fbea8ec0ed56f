// A shop with better-auth, and with Keyv as its cache. `shops.py` describes its pages.
import { betterAuth } from "better-auth";
import { memoryAdapter } from "better-auth/adapters/memory";
import { fromNodeHeaders } from "better-auth/node";
import express from "express";

// {settings}

const port = Number(process.argv[2]);
const baseURL = `http://127.0.0.1:${port}`;
const auth = betterAuth({
  baseURL,
  secret: "q7Zr2mXc9LkV4tYb8NwE1sHd6GfJ3uPa",
  database: memoryAdapter({ user: [], account: [], session: [], verification: [] }),
  secondaryStorage,
  emailAndPassword: { enabled: true },
  rateLimit: { enabled: true, customRules: { "/sign-in/email": { max: 3, window: 3600 } } },
  telemetry: { enabled: false },
});
const app = express();

app.get("/login/:name", async ({ params: { name } }, response) => {
  const body = { name, email: `${name}@example.com`, password: "a long password" };
  const { headers } = await auth.api.signUpEmail({ body, returnHeaders: true });
  response.set("Set-Cookie", headers.getSetCookie()).send(name);
});

app.get("/user", async (request, response) => {
  const session = await auth.api.getSession({ headers: fromNodeHeaders(request.headers) });
  response.send(session?.user.name ?? "anonymous");
});

app.get("/guess", async (request, response) => {
  // Only the handler applies the rate limits, and `auth.api` doesn't.
  const signIn = new Request(`${baseURL}/api/auth/sign-in/email`, {
    method: "POST",
    headers: { "Content-Type": "application/json", "X-Forwarded-For": request.get("X-Forwarded-For") },
    body: JSON.stringify({ email: "ann@example.com", password: "a wrong password" }),
  });
  response.sendStatus((await auth.handler(signIn)).status);
});

app.get("/page/:number/:size", async ({ params, query }, response) => {
  const key = `page:${params.number}`;
  if (await cache.get(key)) return response.send("hit");
  await cache.set(key, "x".repeat(params.size), query.ttl && query.ttl * 1000);
  response.send("miss");
});

app.listen(port, "127.0.0.1");
