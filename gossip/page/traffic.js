'use strict';
// Sparklines of the traffic since the page was opened, for up to two minutes, as rates computed from counters.

const SHOWN_SECONDS = 120;
const WIDTH = 240, HEIGHT = 56;

/** For each sparkline: its title, and the counters in `/stats` whose sum it plots as a rate. */
const LINES = {
  redis: { title: 'Redis', counters: ['nRedisReqs'] },
  http: { title: 'HTTP', counters: ['nGoodHttpReqs', 'nBadHttpReqs'] },
  memcached: { title: 'memcached', counters: ['nMemcachedReqs'] },
  in: { title: 'Entries from peers', counters: ['nEntriesIn'] },
  out: { title: 'Entries to peers', counters: ['nEntriesOut'] },
};

/** For each sparkline, its samples as [time in seconds, rate per second]. The rate is null if it is unknown. */
const samples = Object.fromEntries(Object.keys(LINES).map((line) => [line, []]));
let lastCounters = null;

/** Adds a sample to each sparkline: the rate of its counters since the previous call. `now` is the page's clock, in seconds. */
function recordTraffic(stats, now) {
  const current = { now, origin: stats.get('origin'), own: ownRequests };
  for (const [line, { counters }] of Object.entries(LINES)) {
    current[line] = counters.reduce((sum, name) => sum + Number(stats.get(name)), 0);
  }
  current.http -= current.own;
  const before = lastCounters;
  lastCounters = current;
  const isContinuous = before && before.origin === current.origin && now - before.now < 3 * REFRESH_SECONDS;
  for (const line of Object.keys(LINES)) {
    const rate = isContinuous ? Math.max(0, (current[line] - before[line]) / (now - before.now)) : null;
    samples[line].push([now, rate]);
    while (samples[line][0][0] < now - SHOWN_SECONDS) samples[line].shift();
  }
}

function showTraffic(now) {
  syncChildren(byId('sparklines'), Object.keys(LINES), (line) => line, makeSparkline, (element, line) => {
    const rates = samples[line].map(([, rate]) => rate).filter((rate) => rate !== null);
    const latest = rates[rates.length - 1], peak = Math.max(0, ...rates);
    const [head, picture] = element.children;
    setText(head.lastChild.firstChild, formatRate(latest));
    const top = Math.max(1, peak);
    const segments = segmentsOf(samples[line], now, top);
    set(picture.children[0], { d: segments.map(areaUnder).join('') });
    set(picture.children[1], { d: segments.map(lineThrough).join('') });
    const description = `${LINES[line].title}: ${formatRate(latest)} per second now, at most ${formatRate(peak)} in the time shown`;
    set(picture, { 'aria-label': description });
    setText(element.lastChild, `max. ${formatRate(peak)}/s`);
  });
}

const formatRate = (rate) => (rate === undefined ? '–' : rate < 10 ? shortNumber.format(Math.round(rate * 10) / 10) : count(Math.round(rate)));

function makeSparkline(line) {
  const head = html('p', { class: 'spark-head' }, html('span', {}, LINES[line].title),
    html('span', {}, html('b', {}, '0'), '/s'));
  const picture = svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img' },
    svg('path', { class: 'area' }), svg('path', { class: 'line' }));
  return html('div', { class: `spark ${line}` }, head, picture, html('p', { class: 'quiet' }));
}

/** Converts a sparkline's samples to lists of [x, y] points, with a break wherever the rate is unknown. */
function segmentsOf(points, now, top) {
  const segments = [[]];
  for (const [at, rate] of points) {
    if (rate === null) segments.push([]);
    else segments[segments.length - 1].push([WIDTH * (1 - (now - at) / SHOWN_SECONDS), HEIGHT - 2 - (rate / top) * (HEIGHT - 6)]);
  }
  return segments.filter((segment) => segment.length);
}

const lineThrough = (segment) => 'M' + segment.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join('L');

function areaUnder(segment) {
  return `${lineThrough(segment)}L${segment[segment.length - 1][0].toFixed(1)} ${HEIGHT}L${segment[0][0].toFixed(1)} ${HEIGHT}z`;
}
