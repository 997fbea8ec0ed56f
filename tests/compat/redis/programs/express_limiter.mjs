// An Express application on PORT that admits 20 requests, and counts them at REDIS_PORT.
import express from "express";
import { rateLimit } from "express-rate-limit";
import { RedisStore } from "rate-limit-redis";
import { createClient } from "redis";

const client = await createClient({ url: `redis://127.0.0.1:${process.env.REDIS_PORT}` }).connect();
const store = new RedisStore({ sendCommand: (...args) => client.sendCommand(args) });

const app = express();
app.use(rateLimit({ windowMs: 600_000, limit: 20, store }));
app.get("/", (request, response) => response.end());
app.listen(Number(process.env.PORT), "127.0.0.1");
