'use strict';
// HTTP requests from the status page to the node. Each request carries the access token, if the user has entered one.

const TIMEOUT_MS = 10000;

class TokenRequired extends Error {}

const token = {
  get value() { return sessionStorage.getItem('token') || ''; },
  set value(text) { sessionStorage.setItem('token', text); },
};

/** Number of requests that this page has sent. The traffic chart subtracts them from the node's request count. */
let ownRequests = 0;

/** Milliseconds by which the node's clock is ahead of the browser's, to within a second, from the last response's Date header. */
let nodeClockOffsetMs = 0;

/** Sends a GET request and returns the response body. Throws TokenRequired for status 401, else Error with the node's message. */
async function fetchText(path, parameters = {}, signal = undefined, timeoutMs = TIMEOUT_MS) {
  const query = new URLSearchParams(parameters).toString();
  const headers = token.value ? { Authorization: `Bearer ${token.value}` } : {};
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), timeoutMs);
  if (signal) signal.addEventListener('abort', () => abort.abort());
  ownRequests += 1;
  try {
    const url = query ? `${path}?${query}` : path;
    const answer = await fetch(url, { headers, cache: 'no-store', signal: abort.signal });
    nodeClockOffsetMs = Date.parse(answer.headers.get('Date')) - Date.now() || 0;
    if (answer.status === 401) throw new TokenRequired();
    const text = await answer.text();
    if (!answer.ok) throw new Error(text.trim() || `status ${answer.status}`);
    return text;
  } finally {
    clearTimeout(timer);
  }
}

/** Fetches `/stats`, and returns a Map from the name of each statistic to its value as text. */
async function fetchStats() {
  const lines = (await fetchText('/stats')).split('\n').filter((line) => line.includes('='));
  const decode = (value) => value.replace(/\\u00(3d|0d|0a|5c)/g, (escape) => JSON.parse(`"${escape}"`));
  return new Map(lines.map((line) => [line.slice(0, line.indexOf('=')), decode(line.slice(line.indexOf('=') + 1))]));
}

async function fetchJson(path, parameters, signal) {
  return JSON.parse(await fetchText(path, parameters, signal));
}
