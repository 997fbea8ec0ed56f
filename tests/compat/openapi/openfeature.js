// Evaluates the flags that are named on standard input: node openfeature.js URL
import { createInterface } from "node:readline";
import { OFREPProvider } from "@openfeature/ofrep-provider";
import { OpenFeature } from "@openfeature/server-sdk";

await OpenFeature.setProviderAndWait(new OFREPProvider({ baseUrl: process.argv[2] }));
const client = OpenFeature.getClient();

for await (const line of createInterface({ input: process.stdin })) {
  const [type, key, fallback] = JSON.parse(line);
  const { value, errorCode } = await client[`get${type}Details`](key, fallback);
  console.log(JSON.stringify([value, errorCode ?? null]));
}
