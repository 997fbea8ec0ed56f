'use strict';
// The radial diagram of the peers, with this node at the centre. A peer's distance shows its round-trip time, its colour
// and shape show its state, and the weight of its line shows how recent the last contact was.

const INNER = 84, OUTER = 158, RIM = 184;
const MAX_NUMBERED = 24;

/**
 * The diagram's logarithmic scale: log10 of the round-trip time, in milliseconds, at the inner and the outer ring.
 * The range only grows, so that markers don't jump between refreshes.
 */
const scale = { low: Infinity, high: -Infinity };

const markOf = new Map();

function showPicture(peers) {
  const drawn = peers.slice(0, MAX_LISTED);
  widenScale(drawn);
  showRings(drawn.length > 0);
  const size = drawn.length <= MAX_NUMBERED ? 12 : Math.max(3.5, Math.min(9, 440 / drawn.length));
  const placed = drawn.map((peer, index) => ({ ...peer, size, ...positionOf(peer, index, drawn.length) }));
  syncChildren(byId('links'), placed.filter((peer) => peer.origin), (peer) => peer.name, () => svg('line'), updateLink);
  syncChildren(byId('marks'), placed, (peer) => peer.name, makeMark, updateMark);
  showShare(peers);
  showLegend(peers);
  set(byId('picture'), { 'aria-label': summary(peers) });
}

function widenScale(peers) {
  for (const { roundTripMs } of peers) {
    if (roundTripMs == null) continue;
    const power = Math.log10(Math.max(roundTripMs, 0.1));
    scale.low = Math.min(scale.low, Math.floor(power));
    scale.high = Math.max(scale.high, Math.ceil(power), scale.low + 1);
  }
}

function radiusAt(power) {
  return INNER + ((power - scale.low) / (scale.high - scale.low)) * (OUTER - INNER);
}

function showRings(hasPeers) {
  const rings = [];
  for (let power = scale.low; power <= scale.high; power += 1) rings.push(power);
  const labelled = hasPeers && rings.length ? rings.map((power) => [radiusAt(power), formatDuration(10 ** power / 1000)]) : [];
  const plain = [[INNER, ''], [(INNER + OUTER) / 2, ''], [OUTER, '']];
  syncChildren(byId('rings'), labelled.length ? labelled : plain, ([radius, label]) => `${radius} ${label}`, ([radius, label]) =>
    svg('g', {}, svg('circle', { r: radius }), svg('text', { y: -radius + 3 }, label)));
}

/** Returns the {x, y} of a peer's marker. Peers are spread evenly by angle, avoiding the top, where the rings have labels. */
function positionOf(peer, index, all) {
  const angle = ((index + 0.5) / all) * 2 * Math.PI - Math.PI / 2;
  const known = peer.state !== 'silent' && peer.roundTripMs != null;
  const radius = known ? radiusAt(Math.log10(Math.max(peer.roundTripMs, 0.1))) : RIM;
  return { x: radius * Math.cos(angle), y: radius * Math.sin(angle) };
}

function updateLink(line, peer) {
  const strength = Math.max(0.15, 1 - peer.lastExchangeSecsAgo / 60);
  set(line, { class: peer.state, x2: peer.x.toFixed(1), y2: peer.y.toFixed(1) });
  line.style.strokeOpacity = strength.toFixed(2);
  line.style.strokeWidth = (0.75 + 1.75 * strength ** 3).toFixed(2);
}

function makeMark(peer) {
  const mark = svg('g', {}, svg('title'), svg('path'), svg('text', { y: 4 }));
  markOf.set(peer.name, mark);
  return mark;
}

function updateMark(mark, peer) {
  const [title, path, number] = mark.children;
  set(mark, { class: `mark ${peer.state}` });
  mark.style.transform = `translate(${peer.x.toFixed(1)}px, ${peer.y.toFixed(1)}px)`;
  set(path, { d: SHAPES[STATES[peer.state].shape](peer.size) });
  setText(number, peer.size === 12 && peer.state !== 'silent' ? String(peer.number) : '');
  setText(title, `${peer.podName || peer.name}: in sync: ${syncStatus(peer)}; round trip: ${roundTrip(peer)}; last seen: ${lastSeen(peer)} ago`);
}

/** For each marker shape, a function from the radius to its SVG path. The shapes are scaled to look equally large. */
const SHAPES = {
  circle: (r) => `M${-r} 0a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0z`,
  diamond: (r) => `M0 ${-1.3 * r}L${1.3 * r} 0L0 ${1.3 * r}L${-1.3 * r} 0z`,
  square: (r) => `M${-r} ${-r}h${2 * r}v${2 * r}h${-2 * r}z`,
  cross: (r) => `M${-r / 2} ${-r / 2}L${r / 2} ${r / 2}M${r / 2} ${-r / 2}L${-r / 2} ${r / 2}`,
};

function showShare(peers) {
  const same = inState(peers, 'same'), all = expected(peers);
  setText(byId('share'), all ? count(same) : 'alone');
  setText(byId('share-of'), all ? `of ${count(all)} in sync` : '');
  set(byId('picture'), { class: all ? (hasProblem(peers) ? 'not-all' : 'all-same') : 'alone' });
}

function showLegend(peers) {
  const there = Object.entries(STATES).filter(([state]) => inState(peers, state));
  syncChildren(byId('legend'), there, ([state]) => state, ([state, { shape, words }]) =>
    html('span', {}, svg('svg', { viewBox: '-9 -9 18 18', 'aria-hidden': 'true', class: `mark ${state}` },
      svg('path', { d: SHAPES[shape](6) })), words));
}

/** Returns the diagram's description for screen readers: the number of peers in each state. */
function summary(peers) {
  const parts = Object.entries(STATES).map(([state, { words }]) => [inState(peers, state), words]);
  const description = parts.filter(([number]) => number).map(([number, words]) => `${count(number)} ${words}`);
  return description.length ? `${pluralize(peers.length, 'peer')} around this node: ${description.join(', ')}` : 'This node, with no peers';
}

/** Highlights a peer's mark while the pointer is on its row. */
function highlight(name, on) {
  const mark = markOf.get(name);
  if (mark) mark.classList.toggle('pointed-at', on);
}
