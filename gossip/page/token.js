'use strict';
// Signing in and out, for a node that requires an access token.

/** Whether the page has shown the node's data since it was loaded. */
let hasShownData = false;

function showSignedIn() {
  hasShownData = true;
  byId('token-form').hidden = true;
  byId('token').value = '';
}

/** Shows the form for the token, and why the last token was wrong, if there was one. */
function showTokenForm() {
  if (hasShownData) return location.reload(); // the access was revoked, so the keys and values must leave the page
  byId('token-form').hidden = false;
  const problem = token.isMalformed
    ? 'A token has only ASCII characters and no spaces. Look for curly quotes or invisible characters.'
    : 'Enter one of the lines in the node\'s CLIENT_TOKEN_FILE.';
  setText(byId('token-problem'), token.value ? `Wrong token. ${problem}` : '');
}

function onSignIn(event) {
  event.preventDefault();
  token.value = byId('token').value.trim();
  byId('token').select(); // if the token is wrong, the next one replaces it
  setText(byId('token-problem'), '');
  stopWatching();
  refresh();
}

/** Forgets the token. Reloading removes the keys and values from the page. */
function onSignOut() {
  token.value = '';
  location.reload();
}

/** Opens a link to one of the node's reports as plain text, because the browser would follow it without the token. */
async function onReportLink(event) {
  if (!token.value) return;
  event.preventDefault();
  const text = await fetchText(event.currentTarget.pathname, {}, undefined, USAGE_TIMEOUT_MS).catch((error) => error.message);
  location.assign(URL.createObjectURL(new Blob([text], { type: 'text/plain; charset=utf-8' })));
}
