// A shared disk for the cluster: two nodes show that its reservations keep others out, which is its check.

import { ask, get } from "./api.js";
import { lacking, may, same } from "./dialog.js";
import { fill, h, note, quoted, words } from "./dom.js";
import { size } from "./fields.js";

/** Two nodes ask the disk a dozen things, each of which may take its time. */
const PROOF_MS = 180_000;

/** `added`: called with the name of a disk that the cluster has from now on. */
export async function newDisk(screen, added) {
  const [{ disks: here }, { disks: known }] = await Promise.all([get("/v1/disks/local"), get("/v1/disks")]);
  const free = here.filter((d) => d.id && !d.in_use && !known.some((other) => other.id === d.id));
  const disk = h(
    "select",
    { name: "device", required: true },
    h("option", { value: "" }, "Choose"),
    free.map((d) => h("option", { value: d.id }, `${d.name}, ${size(d.bytes)}, ${d.model}`)),
  );
  const name = h("input", { name: "disk-name", required: true, autocomplete: "off", spellcheck: "false" });
  const said = h("div", { className: "stack", "aria-live": "polite" });
  const allowed = may(screen, "administrator");
  const go = h("button", { className: "main", disabled: !allowed }, "Test and add");
  const typed = () =>
    fill(
      said,
      disk.value && name.value.trim()
        ? same(`wolfpack disk add ${quoted(name.value.trim())} --disk ${quoted(disk.value)}`)
        : [],
    );

  async function add(event) {
    event.preventDefault();
    if (go.disabled) return;
    go.disabled = true;
    fill(said, [note("busy", "Two nodes test it …")]);
    try {
      const wanted = { name: name.value.trim(), disk: disk.value };
      await ask("POST", "/v1/disks", wanted, { patience_ms: PROOF_MS });
      disk.selectedOptions[0].remove();
      fill(said, [note("info", `The cluster has disk '${wanted.name}'.`)]);
      added(wanted.name);
    } catch (problem) {
      fill(said, [note("error", words(problem.message), words(problem.advice))]);
    }
    go.disabled = false;
  }

  const about =
    "Two nodes test that its reservations keep others out. From then on, only the node that owns it can write to it.";
  return h(
    "form",
    { className: "card stack", "data-key": "new-disk", oninput: typed, onsubmit: add },
    h("h2", {}, "Add a shared disk"),
    !allowed && note("warning", lacking(screen, "administrator")),
    free.length
      ? [
          h("p", { className: "soft" }, about),
          h("label", {}, `Disk, as ${screen.seen_by} sees it`, disk),
          h("label", {}, "Name in the cluster", name),
          said,
          h("div", { className: "row end" }, go),
        ]
      : h("p", { className: "soft" }, `${screen.seen_by} sees no disk that is free.`),
  );
}
