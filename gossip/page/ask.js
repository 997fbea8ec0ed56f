'use strict';
// HTTP requests from the status page to the node. Each request carries the access token, if the user has entered one.

const TIMEOUT_MS = 10000;

/** The node has answered with an error. The message is the node's own. */
class Refused extends Error {}

/** The node requires a token, and the page has none or a wrong one. */
class TokenRequired extends Refused {}

const token = {
  get value() { return sessionStorage.getItem('token') || ''; },
  set value(text) { sessionStorage.setItem('token', text); },
  /** Whether the token has a character that no node accepts. The browser can't send most of these in a header. */
  get isMalformed() { return /[^!-~]/.test(this.value); },
};

/** Number of requests that this page has sent. The traffic chart subtracts them from the node's request count. */
let ownRequests = 0;

/** Milliseconds by which the node's clock is ahead of the browser's, to within a second, from the last response's Date header. */
let nodeClockOffsetMs = 0;

/** Returns the time by the node's clock, in microseconds since 1970. */
const nodeTime = () => (Date.now() + nodeClockOffsetMs) * 1000;

/** Sends a GET request, and returns the response once its head has arrived. Throws Refused for an error status. */
async function send(path, parameters, signal) {
  const query = new URLSearchParams(parameters).toString();
  const headers = token.value && !token.isMalformed ? { Authorization: `Bearer ${token.value}` } : {};
  ownRequests += 1;
  const answer = await fetch(query ? `${path}?${query}` : path, { headers, cache: 'no-store', signal });
  nodeClockOffsetMs = Date.parse(answer.headers.get('Date')) - Date.now() || 0;
  // The page has loaded without the token, so it is the token that makes a request's head too large.
  if (answer.status === 401 || (answer.status === 431 && headers.Authorization)) throw new TokenRequired('the node requires a token');
  if (!answer.ok) throw new Refused((await answer.text()).trim() || `status ${answer.status}`);
  return answer;
}

/** Sends a GET request and returns the response body. Throws Refused for an error status, else Error without an answer. */
async function fetchText(path, parameters = {}, signal = undefined, timeoutMs = TIMEOUT_MS) {
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), timeoutMs);
  if (signal) signal.addEventListener('abort', () => abort.abort());
  try {
    return await (await send(path, parameters, abort.signal)).text();
  } catch (error) {
    throw error instanceof Refused ? error : new Error('the node does not answer');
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
