// What browsers have, and the type checker of Debian 12 does not know yet.

interface MapConstructor {
  groupBy<K, T = any>(items: Iterable<T> | any, key: (item: T) => K): Map<K, T[]>;
}

// The pages have only elements of HTML and SVG, which all have it.
interface Element {
  readonly dataset: DOMStringMap;
}
