// The lines with which the page of a failed test opens: the missed limits, the first finding, its hint, its source
// lines, the unusual events and a command.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

const firstFinding = report.explanations[report.opening?.index];

/** Returns the paragraph of an unusual event: its time, its sentence and its source line. */
function eventParagraph({ time_us: time, sentence, place }) {
  const paragraph = make("p", { class: "event" }, `${seconds(time)}: `, ...prose(sentence));
  if (place) paragraph.append(visible(` At ${place.file}:${place.line}`));
  if (place?.source) paragraph.append(": ", make("code", {}, place.source));
  return paragraph;
}

function showOpening() {
  if (report.verdict === "valid") return;
  const opening = find("opening");
  const add = (id, ...parts) => opening.append(make("p", { id }, ...parts));
  const [reason] = report.remarks;
  // A run whose cost cannot be broken down has the missed limits as its finding.
  if (report.missed_limits && report.missed_limits !== firstFinding?.title) {
    add("missed-limits", make("strong", { class: "bad" }, "limits"), ": ", ...prose(report.missed_limits));
  }
  if (firstFinding) {
    const { anomaly, hints } = firstFinding;
    const { label, sites, events } = report.opening;
    // The cost is not a failure in itself: it only says where the time or the messages went.
    if (anomaly === "cost") add("cost", `${label}: `, explanationLink(firstFinding));
    else add("finding", make("strong", { class: "bad" }, label), ": ", explanationLink(firstFinding));
    // The title of a crash lacks the error message.
    if (anomaly === "crashed" && reason) add("reason", reason);
    if (hints.length > 0) add("hint", ...hintParts(hints[0]));
    if (sites.length > 0) add("source", ...sites.map(({ site, line }) => siteLine(site, line)));
    opening.append(...events.toSorted((one, other) => one.time_us - other.time_us).map(eventParagraph));
  } else if (reason) {
    add("finding", ...prose(reason));
  }
  // The terminal shows the command of the full run, so both runs in the page do too.
  if (fullReport.next_step) {
    const [introduction, command] = fullReport.next_step;
    add("next-step", introduction, make("code", {}, command));
  }
  opening.hidden = opening.childElementCount === 0;
}
