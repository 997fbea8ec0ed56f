// Uses the types that openapi-typescript generates.
import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

const headers = { Accept: "application/json" };
const client = createClient<paths>({ baseUrl: process.argv[2], headers });
const bodySerializer = (body: string) => body;

const put = await client.PUT("/map", { params: { query: { k: "shop/1" } }, body: "tea", bodySerializer });
assert.equal(put.response.status, 201);
const many = await client.POST("/map", { params: { query: { ttl: 60 } }, body: { "shop/2": { value: "milk" } } });
assert.equal(many.data?.created, 1);

const one = await client.GET("/map/{key}", { params: { path: { key: "shop/1" } }, parseAs: "text" });
assert.equal(one.data, "tea");
const values = await client.GET("/map", { params: { query: { k: ["shop/1", "shop/2"] } } });
assert.equal(values.data?.["shop/1"].value, "tea");
assert.equal(values.data["shop/1"].expiry, null);
assert((values.data["shop/2"].expiry ?? 0) > values.data["shop/2"].stamp);

const page = await client.GET("/keys", { params: { query: { prefix: "shop/", values: "true" } } });
assert.deepEqual(page.data?.keys, ["shop/1", "shop/2"]);
assert.equal(page.data.entries?.["shop/2"].value, "milk");

const total = await client.POST("/add", { params: { query: { k: "hits", n: 5 } } });
const sum: number | undefined = total.data;
assert.equal(sum, 5);

const taken = await client.POST("/take", { params: { query: { k: "shop/1" } }, parseAs: "text" });
assert.equal(taken.data, "tea");
const deleted = await client.DELETE("/keys", { params: { query: { prefix: "shop/" } } });
assert.equal(deleted.data?.deleted, 1);
await client.DELETE("/map", { params: { query: { k: ["hits"] } } });

const absent = await client.GET("/map/{key}", { params: { path: { key: "shop/1" } }, parseAs: "text" });
const sentence: string | undefined = absent.error?.error;
assert.deepEqual([absent.error?.status, sentence], [404, "none of the keys asked for is in the map"]);
const none = await client.GET("/map", { params: { query: { k: ["shop/1"] } } });
assert.equal(none.error?.status, 404);
