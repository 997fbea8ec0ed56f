'use strict';
// The status page's main loop: refreshes the page every two seconds while its browser tab is visible.

const REFRESH_SECONDS = 2;

let refreshTimer = 0;

async function refresh() {
  clearTimeout(refreshTimer);
  refreshTimer = 0;
  const answers = await Promise.all([fetchStats(), fetchJson('/peers')]).catch(showError);
  byId('sign-out').hidden = !token.value;
  if (!document.hidden && !refreshTimer) refreshTimer = setTimeout(refresh, REFRESH_SECONDS * 1000);
  if (!answers) return;
  const [stats, report] = answers;
  rememberPodNames([{ origin: stats.get('origin'), name: stats.get('name') }, ...report.peers, ...report.lastSeen]);
  showNode(stats, peersOf(report));
  refreshUsage(stats);
  refreshKeys();
  if (!document.hidden) watch();
}

function showNode(stats, peers) {
  const now = performance.now() / 1000;
  const name = stats.get('name');
  showText(byId('name'), name);
  const running = `version ${stats.get('version')}, running for ${formatDuration(Number(stats.get('upTimeSecs')))}`;
  setText(byId('identity'), `${stats.get('cluster')}, ${running}`);
  setText(byId('contents'), `${pluralize(Number(stats.get('entries')), 'key')}, ${percent(Number(stats.get('fill')))} full`);
  showNotices(stats, peers);
  const [kind, message] = verdictOf(stats, peers, document.querySelectorAll('.warning:not([hidden])').length);
  if (document.body.classList.contains('disconnected')) announce('Connected again');
  showVerdict(kind, message);
  document.title = `${name}: ${message} · Gossipcar`;
  document.body.classList.remove('disconnected');
  showSignedIn();
  showPicture(peers);
  showPeerList(peers);
  recordTraffic(stats, now);
  showTraffic(now);
  showFacts(stats);
}

function showNotices(stats, peers) {
  showNotice('refusal', '', '');
  showNotice('not-ready', 'Not ready', stats.get('notReadyBecause'));
  byId('not-ready').classList.toggle('plain', stats.get('stalled') === 'no');
  const incomplete = stats.get('incompleteBecause');
  showNotice('incomplete', 'The map may be incomplete', incomplete && `${incomplete}. See docs/runbook.md#gossipcarstartedwithoutmap`);
  showNotice('different', 'Peers differ', differenceWarning(peers));
  showNotice('older-peers', 'Mixed releases', olderPeersWarning(peers));
  showNotice('near-limits', 'Near a limit within the last hour', formatNearLimits(stats.get('nearLimits')));
  const textsOf = (name) => JSON.parse(stats.get(name) || '[]').map(({ text }) => text);
  showNoticeList('warnings', 'Warning', 'warning', [...textsOf('warnings'), ...problemWarnings(stats, peers)]);
  showNoticeList('notes', 'Note', 'plain', textsOf('notes'));
}

/**
 * Returns the page's headline, as [severity, message]. `warnings` is the number of warnings below the headline. Peers that
 * are in sync don't show that this node has the map.
 */
function verdictOf(stats, peers, warnings) {
  const [kind, sync] = peers.length ? syncVerdictOf(peers) : ['good', 'no peers'];
  const message = warnings ? `${pluralize(warnings, 'warning')} · ${sync}` : sync;
  if (stats.get('notReadyBecause')) {
    return [stats.get('stalled') === 'no' && kind !== 'warn' && !warnings ? 'plain' : 'warn', `Not ready · ${message}`];
  }
  if (stats.get('incompleteBecause')) return ['warn', `Map may be incomplete · ${message}`];
  if (warnings) return ['warn', message];
  return [kind, peers.length ? message : `Ready · ${message}`];
}

/** Shows each text after a label, in a notice of its own with the class `kind`, inside the element with this ID. */
function showNoticeList(id, label, kind, texts) {
  syncChildren(byId(id), texts, (text) => text,
    (text) => html('p', { class: `notice ${kind}` }, html('strong', {}, `${label}:`), ` ${text}`));
}

/** Shows `text` after a label in the notice with this ID, or hides the notice if there is no text. */
function showNotice(id, label, text) {
  byId(id).hidden = !text;
  setText(byId(id), text ? `${label}: ${text}.` : '');
}

function showVerdict(kind, message) {
  set(byId('verdict'), { class: `verdict ${kind}` });
  setText(byId('verdict'), message);
}

/** Shows why a refresh has failed. The last known data stays on the page, dimmed. */
function showError(error) {
  const wantsToken = error instanceof TokenRequired;
  const [kind, message] = wantsToken ? ['warn', token.value ? 'Wrong token' : 'This node requires a token']
    : ['bad', error instanceof Refused ? 'This node answers with an error' : 'This node does not answer'];
  showVerdict(kind, message);
  showNotice('refusal', 'Error', error instanceof Refused && !wantsToken ? error.message : '');
  announce(message);
  document.title = `${message} · Gossipcar`;
  document.body.classList.add('disconnected');
  stopWatching(); // the stream may be dead without having ended
  if (wantsToken) showTokenForm();
}

/** Stops refreshing and watching while the browser tab is hidden, and resumes when the tab is visible again. */
function onVisibility() {
  clearTimeout(refreshTimer);
  refreshTimer = 0;
  if (document.hidden) stopWatching();
  else refresh();
}

byId('token-form').addEventListener('submit', onSignIn);
byId('sign-out').addEventListener('click', onSignOut);
document.querySelectorAll('footer a').forEach((link) => link.addEventListener('click', onReportLink));
byId('search').addEventListener('input', onSearch);
byId('more').addEventListener('click', onShowMore);
byId('measure').addEventListener('click', measureUsage);
byId('pause').addEventListener('click', onPause);
document.addEventListener('visibilitychange', onVisibility);
window.addEventListener('hashchange', rememberPrefix); // the skip link adds an entry to the tab's history
byId('search').value = listing.prefix;
refresh();
