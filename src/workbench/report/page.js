// The texts and metrics of the page, and its start.
const results = report.results ?? {};

/** Returns the relative path of the store's index, or null if the page has been copied out of its store. */
function indexPath() {
  const folders = location.pathname.split("/").slice(0, -1);
  const isNested = folders.at(-1) === "minimal";
  const [parent, run] = (isNested ? folders.slice(0, -1) : folders).slice(-2);
  const runPath = isNested ? "../" : "";
  if (parent === report.workload) return `${runPath}../../index.html`;
  // A browser does not resolve the store's symbolic links, which are one level above the runs.
  return run === "latest" || run === "current" ? `${runPath}../index.html` : null;
}

/** Says what was tested, and links to the other runs. */
function showSubject() {
  find("tested").textContent = `tested: ${visible(fullReport.tested)}`;
  find("tested").classList.toggle("built-in", fullReport.is_built_in);
  find("challenge").hidden = fullReport.challenge === null;
  find("challenge").textContent = `challenge ${fullReport.challenge}`;
  const index = indexPath();
  find("all-runs").hidden = index === null;
  if (index !== null) find("all-runs").href = index;
}

function header() {
  const word = { none: "no verdict" }[report.verdict] ?? report.verdict;
  document.title = `${report.workload}: ${word}`;
  find("workload").textContent = report.workload;
  find("verdict").textContent = word;
  find("verdict").className = report.verdict;
  find("setting").replaceChildren(...define(report.setting));
  showSubject();
  offerRuns();
  showOpening();
  listExplanations();
  find("remarks").hidden = report.remarks.length + find("explanations").childElementCount === 0;
  if (report.verdict === "valid") {
    find("remarks").className = "notes";
    find("remarks-title").textContent = "Notes";
  }
  find("remarks").querySelector("pre").replaceChildren(...prose(report.remarks.join("\n")));
  if (!find("remarks").hidden) find("verdict").href = "#remarks";
  const link = (name) => make("a", { href: runFolder + name.split("/").map(encodeURIComponent).join("/") }, name.replace(/^node-logs\/(.*)\.log$/, "$1"));
  const logs = report.files.findIndex((name) => name.startsWith("node-logs/"));
  find("files").replaceChildren(...report.files.map(link));
  if (logs >= 0) find("files").children[logs].before("node logs (stderr):");
  // Whoever passed wants to know how well.
  if (report.verdict === "valid") {
    find("diagram-section").before(find("about"), find("remarks"), find("routine"), find("figures"), find("limits"));
    find("overview").before(...document.querySelectorAll("fieldset"));
  }
  find("results").hidden = report.results === null;
  find("results").querySelector("pre").textContent = visible(JSON.stringify(results, null, 2));
}

function figures() {
  const { stats, net, workload, availability } = results;
  const latencies = workload?.["stable-latencies"];
  const all = [
    ["ok-count", stats?.["ok-count"], "operations succeeded"],
    ["fail-count", stats?.["fail-count"], "failed"],
    ["info-count", stats?.["info-count"], "indeterminate"],
    ["open-count", stats && report.operations.open > 0 ? report.operations.open : null, "still open at the end"],
    ["ok-fraction", availability?.["ok-fraction"], "of all operations succeeded"],
    ["msgs-per-op", net?.servers?.["msgs-per-op"], "server messages per operation"],
    ["msg-count", net?.all?.["msg-count"], "messages in total"],
    ["stable-median", latencies?.["0.5"], "ms median stable latency"],
    ["stable-max", latencies?.["1"], "ms max stable latency"],
  ];
  const figure = ([id, value, what]) => {
    const strong = make("strong", { "data-figure": id, title: String(value) },
      id === "ok-fraction" ? `${grouped(value * 100)} %` : grouped(value));
    return make("div", {}, strong, make("span", {}, what));
  };
  const known = all.filter(([, value]) => typeof value === "number");
  find("figures").hidden = known.length === 0;
  find("figures").replaceChildren(...known.map(figure));
}

function limits() {
  find("limits").hidden = report.limits.length === 0;
  const row = ({ challenge, comparisons, is_met: isMet }) => {
    const cell = ({ measured, limit, is_within: isWithin }) => {
      const text = measured === null ? `? < ${limit}` : `${grouped(measured)} ${isWithin ? "<" : "≥"} ${limit}`;
      if (!isWithin) return make("td", { class: "bad" }, text);
      return make("td", isMet ? { class: "good" } : {}, text);
    };
    return make("tr", {}, make("td", {}, challenge), ...comparisons.map(cell), make("td", { class: isMet ? "good" : "bad" }, isMet ? "met" : "not met"));
  };
  find("limits").querySelector("tbody").replaceChildren(...report.limits.map(row));
  const verdict = report.limits.find((outcome) => outcome.despite_limits)?.despite_limits;
  find("limits-note").textContent = verdict ? `Only a valid run meets a challenge, but the verdict is ${verdict}.` : "";
}

/** Shows the figures and the charts, which say nothing about a plan. */
function measurements() {
  figures();
  limits();
  latencyChart();
  quantilesChart();
  rateChart();
  matrixChart();
  stalenessChart();
}

/** The diagram needs the messages, which take the longest: all else is shown first. */
async function start() {
  header();
  if (report.planned === null) measurements();
  else for (const id of ["figures", "latency", "quantiles", "matrix"]) find(id).closest("main > *").toggleAttribute("hidden", true);
  offerSaving();
  startSearch();
  for (const canvas of document.querySelectorAll("canvas")) canvas.addEventListener("pointerleave", (event) => tip(event, ""));
  await loadMessages();
  assignLanes();
  scale.load();
  if (scale.isOrdered) labels.bodies = await bodies();
  await stderr.load();
  startDiagram();
  startNavigation();
  startTimeline();
  performance.mark("ready");
  // Search should not have to wait. WebKit has no idle callbacks.
  (window.requestIdleCallback ?? setTimeout)(bodies);
}

/** Fulfilled when everything is shown. */
const loaded = start();
