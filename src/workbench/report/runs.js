// The runs in the page. If the test has a minimal test, the page holds both, and shows the full run only at `?full`.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

const minimalRun = /** @type {HTMLTemplateElement} */ (document.getElementById("minimal-run")).content;
const hasMinimalRun = minimalRun.childElementCount > 0;
const showsMinimalRun = hasMinimalRun && !new URLSearchParams(location.search).has("full");

/** Returns the element that holds a part of the data of the run that is shown. */
const dataElement = (id) => (showsMinimalRun ? minimalRun : document).getElementById(id);

/** The data of the full run and of the minimal test. The latter is null if there is none. */
const [fullReport, minimalReport] = [document, minimalRun].map((root) => JSON.parse(root.getElementById("data")?.textContent ?? null));

/** The data of the run that is shown. */
const report = showsMinimalRun ? minimalReport : fullReport;

/** The path from the page to the folder of the run that is shown. */
const runFolder = showsMinimalRun ? "minimal/" : "";

/** Shows the links that switch between the two runs. */
function offerRuns() {
  find("runs").hidden = !hasMinimalRun;
  if (!hasMinimalRun) return;
  const link = (href, name, run) =>
    make("a", { href, "aria-current": run === report ? "page" : "false" }, `${name} (${run.planned ?? plural(run.operations.total, "operation")})`);
  find("runs").replaceChildren(link("?minimal", "Minimal test", minimalReport), link("?full", "Full run", fullReport));
}
