// The pages have only elements of HTML and SVG, which all have it.
interface Element {
  readonly dataset: DOMStringMap;
}
