// The lines with which the page of a failed test opens: the first finding, its hint, its source line and a command.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The first explanation that is neither the result of experiments nor a routine exception, if there is one. */
const firstFinding = report.explanations.find(({ anomaly }, index) => anomaly !== "cause" && !report.routine.includes(index));

/** Returns the site to look at first. A message between servers says more about a bug than a reply to a client does. */
function mainSite({ sites = [], steps }) {
  const sitesOf = (some) => some.flatMap((step) => step.sites ?? []);
  const all = [...sites, ...sitesOf(steps.filter(({ op }) => op === undefined)), ...sitesOf(steps)];
  // The places of a "written" site are not the origin of its message.
  return all.find(({ event, places }) => event !== "written" && places.length > 0);
}

function showOpening() {
  if (report.verdict === "valid") return;
  const opening = find("opening");
  const add = (id, ...parts) => opening.append(make("p", { id }, ...parts));
  const [reason] = report.remarks;
  if (firstFinding) {
    const { anomaly, hints } = firstFinding;
    add("finding", make("strong", { class: "bad" }, anomaly), ": ", explanationLink(firstFinding));
    // The title of a crash lacks the error message.
    if (anomaly === "crashed" && reason) add("reason", reason);
    if (hints.length > 0) add("hint", ...hintParts(hints[0]));
    const site = mainSite(firstFinding);
    if (site) add("source", siteLine(site, site.lines[0]));
  } else if (reason) {
    add("finding", reason);
  }
  // The terminal shows the command of the full run, so both runs in the page do too.
  if (fullReport.next_step) {
    const [introduction, command] = fullReport.next_step;
    add("next-step", introduction, make("code", {}, command));
  }
  opening.hidden = opening.childElementCount === 0;
}
