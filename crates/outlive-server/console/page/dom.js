// Builds elements, and updates the page in place. Strings only ever become text nodes or values of
// attributes.

const SVG_TAGS = new Set(["svg", "path", "rect"]);

/**
 * @param {string} name A tag and its classes, as in `p.muted`.
 * @param {Record<string, string | number | boolean>} attributes
 * @param {(Child | Child[])[]} children
 * @returns {Element}
 */
export function h(name, attributes = {}, ...children) {
  const [tag = "div", ...classes] = name.split(".");
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  if (classes.length > 0) element.classList.add(...classes);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, String(value));
  for (const child of children.flat()) if (child) element.append(child);
  return element;
}

/**
 * Makes the children of `parent` equal to `wanted`. Nodes with the same tag and `data-key` stay, so
 * focus, selection, open details and a screen reader's position survive an update.
 * @param {Element} parent
 * @param {Child[]} wanted
 */
export function update(parent, wanted) {
  /** @type {Map<string, ChildNode[]>} */
  const spare = new Map();
  for (const node of parent.childNodes) spare.set(keyOf(node), [...(spare.get(keyOf(node)) ?? []), node]);
  const nodes = wanted
    .filter((node) => node instanceof Node)
    .map((node) => adapt(spare.get(keyOf(node))?.shift(), node));
  // First, so that the remaining nodes need not move: a node that moves loses the focus.
  for (const node of [...spare.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Node} node */
function keyOf(node) {
  return `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;
}

/**
 * @param {Node | undefined} old
 * @param {Node} wanted
 */
function adapt(old, wanted) {
  if (!old || old.isEqualNode(wanted)) return old ?? wanted;
  if (old instanceof Element && wanted instanceof Element) {
    for (const name of old.getAttributeNames()) {
      if (name !== "open" && !wanted.hasAttribute(name)) old.removeAttribute(name);
    }
    for (const { name, value } of wanted.attributes) {
      if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    update(old, [...wanted.childNodes]);
  } else {
    old.nodeValue = wanted.nodeValue;
  }
  return old;
}
