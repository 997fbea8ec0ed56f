// better-auth on PORT, with its sessions at REDIS_PORT under KEY_PREFIX, and its users in memory.
const { createServer } = require("node:http");
const { redisStorage } = require("@better-auth/redis-storage");
const { betterAuth } = require("better-auth");
const { memoryAdapter } = require("better-auth/adapters/memory");
const { toNodeHandler } = require("better-auth/node");
const { Redis } = require("ioredis");

const { PORT, REDIS_PORT, KEY_PREFIX } = process.env;
const auth = betterAuth({
  baseURL: `http://127.0.0.1:${PORT}`,
  secret: "q7Zr2mXc9LkV4tYb8NwE1sHd6GfJ3uPa",
  database: memoryAdapter({ user: [], account: [], session: [], verification: [] }),
  secondaryStorage: redisStorage({ client: new Redis(Number(REDIS_PORT), "127.0.0.1"), keyPrefix: KEY_PREFIX }),
  emailAndPassword: { enabled: true },
  telemetry: { enabled: false },
});
createServer(toNodeHandler(auth)).listen(Number(PORT), "127.0.0.1");
