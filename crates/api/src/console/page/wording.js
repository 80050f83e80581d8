// The log's terms of the protocol, in the words of those who run the cluster.

/** @type {[RegExp, string][]} */
const TERMS = [
  [/^view \S+: members/, "the members are now"],
  [/^regroup: stabilized.*/, "the nodes have agreed on the members"],
  [/^regroup: .*, ballot .*/, "the nodes are agreeing on the members"],
  [/promised ballot \S+ to/, "votes for"],
  [/refused ballot \S+:/, "refused a change of members:"],
  [/not in the current view/, "no member"],
  [/ \(view [\d.]+\)/, ""],
  // The page has that time already, in the browser's zone.
  [/, since [\d-]* ?[\d:]+Z \(([^)]+)\)/, ", for $1"],
  [/\bview \d[\d.]*/, "the cluster"],
  [/\b(form|formed) a view\b/, "$1 the cluster"],
  [/\b(a higher|another node's) ballot\b/, "another node's attempt"],
];

/** @type {(text: string) => string} */
export const plain = (text) => TERMS.reduce((said, [term, words]) => said.replace(term, words), text);

/** The REST API and the actions of problems keep the verbs of the first release.
 * @type {[RegExp, string][]} */
const VERBS = [
  [/^(group|resource) online /, "$1 start "],
  [/^(group|resource) offline /, "$1 stop "],
  [/^(group|resource|node|access) (delete|evict|revoke) /, "$1 remove "],
  [/^resource status /, "resource show "],
  [/^network status/, "network list"],
];

/** A command as the manual spells it.
 * @type {(words: string) => string} */
export const spelled = (words) =>
  `wolfpack ${VERBS.reduce((line, [verb, today]) => line.replace(verb, today), words)}`;
