'use strict';
// Helpers that create and update DOM elements. To prevent XSS, data from the node is inserted as text, never as markup.

const SVG = 'http://www.w3.org/2000/svg';

const byId = (id) => document.getElementById(id);

/** Creates an HTML element with attributes, and elements or texts as children. */
function html(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/** Creates an SVG element with attributes, and elements or texts as children. */
function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

function fill(element, attributes, children) {
  set(element, attributes);
  element.append(...children);
  return element;
}

/** Updates an element's attributes, skipping unchanged ones. A value of null removes the attribute. */
function set(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null) element.removeAttribute(name);
    else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
  }
}

/** Sets an element's text only if it has changed, so that a refresh does not clear the user's text selection. */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Announces a message to users of screen readers. Use it rarely, because it interrupts them. */
function announce(message) {
  setText(byId('announcement'), message);
}

const renderedItems = new WeakMap();

/**
 * Reconciles the children of `parent` with the list `items`, in order. Each item has one child, identified by
 * `keyOf(item)`: `make(item)` creates the child once, and `update(child, item)` refreshes it on each call.
 */
function syncChildren(parent, items, keyOf, make, update = () => {}) {
  const before = renderedItems.get(parent) || new Map();
  const now = new Map(items.map((item) => [keyOf(item), item]));
  for (const [key, child] of before) {
    if (!now.has(key)) child.remove();
  }
  let next = parent.firstElementChild;
  for (const [key, item] of now) {
    const child = before.get(key) || make(item);
    update(child, item);
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
    now.set(key, child);
  }
  renderedItems.set(parent, now);
}
