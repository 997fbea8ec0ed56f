// Uses the client that hey-api generates.
import assert from "node:assert/strict";
import { client } from "./hey-api/client.gen.js";
import * as api from "./hey-api/sdk.gen.js";

client.setConfig({ baseUrl: process.argv[2], headers: { Accept: "application/json" } });

const put = await api.writeValue({ path: { key: "shop/1" }, body: new Blob(["tea"]) });
assert.equal(put.response?.status, 201);
const many = await api.writeMany({ query: { ttl: 60 }, body: { "shop/2": { value: "milk" } } });
assert.equal(many.data?.created, 1);

const one = await api.readValue({ path: { key: "shop/1" } });
assert.equal(await one.data?.text(), "tea");
const values = await api.readValues({ query: { k: ["shop/1", "shop/2"] } });
assert.equal(values.data?.["shop/1"].value, "tea");
assert((values.data["shop/2"].expiry ?? 0) > values.data["shop/2"].stamp);

const page = await api.listKeys({ query: { prefix: "shop/", values: "true" } });
assert.deepEqual(page.data?.keys, ["shop/1", "shop/2"]);
assert.equal(page.data.entries?.["shop/2"].value, "milk");

const total = await api.addToCounter({ query: { k: "hits", n: 5 } });
const sum: number | undefined = total.data;
assert.equal(sum, 5);

const taken = await api.takeValue({ query: { k: "shop/1" } });
assert.equal(await taken.data?.text(), "tea");
const deleted = await api.deletePrefix({ query: { prefix: "shop/" } });
assert.equal(deleted.data?.deleted, 1);
await api.deleteKeys({ query: { k: ["hits"] } });

const absent = await api.readValue({ path: { key: "shop/1" } });
const sentence: string | undefined = absent.error?.error;
assert.deepEqual([absent.error?.status, sentence], [404, "none of the keys asked for is in the map"]);
