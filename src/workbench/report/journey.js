// A journey: an explanation, an operation or a value, whose messages are in colour while all others are grey.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The operations with either of these indices in the history; -1 if there is none. */
function operationAt(index) {
  const { begun, ended } = report.operations;
  return begun.findIndex((first, i) => first === index || ended[i] === index);
}

/** The indices of the messages with these IDs. */
const withIds = (ids) => ids.map((id) => messages.byId.get(id)).filter((i) => i !== undefined);

/** The requests and replies of an operation. Without a plan, these are its client's messages in the operation's time. */
function exchange(operation) {
  const { begun, process, start_us, took_us } = report.operations;
  const recorded = report.op_messages[begun[operation]];
  if (recorded) return withIds(recorded.all);
  const lane = laneOfName.get(`client ${process[operation] % report.clients}`);
  const [from, to] = [start_us[operation], start_us[operation] + took_us[operation] + ROUNDING_US];
  const found = [];
  for (let i = lowerBound(messages.sent, from); i < messages.count && messages.sent[i] <= to; i += 1) {
    if (ends.src[i] === lane || ends.dest[i] === lane) found.push(i);
  }
  return found;
}

/** The messages that a step names. The ID of an ignored message is ambiguous, and the step about a mute has none. */
function namedBy({ messages: ids = [], node, to, fate, fact }) {
  const ignored = () => [...messages.id.keys()].filter((i) => wasIgnored(i) && messages.names[messages.src[i]] === node);
  if (fact?.type === "unheard") return ignored().slice(0, 1);
  if (fact?.type === "last-arrival") return withIds(fact.path);
  if (fate !== "ignored") return withIds(ids);
  return ignored().filter((i) => messages.names[messages.dest[i]] === to && ids.includes(messages.id[i]));
}

/** The messages of a step: those that it names, and those of its operation. */
function messagesOf(step) {
  const operation = step.op === undefined ? -1 : operationAt(step.op);
  return operation < 0 ? namedBy(step) : [...namedBy(step), ...exchange(operation)];
}

/** Shows a journey: `steps` and `hints` as explanations have them, and messages that no step names. */
function showJourney({ title, steps: given, hints = [], sites = [], missing_sites: missing, listing = [], others = [] }) {
  const steps = numbered(given);
  const found = new Set([...steps.flatMap(messagesOf), ...others]);
  diagram.journey = { messages: found, steps };
  diagram.selected = -1;
  describe(-1);
  find("found").replaceChildren();
  const panel = find("journey");
  panel.hidden = false;
  panel.querySelector("h3").replaceChildren(...prose(title));
  panel.querySelector("ol").replaceChildren(...steps.map(stepItem));
  const places = sites.map((site) => make("li", {}, ...siteLines([site])));
  if (missing) places.push(make("li", {}, ...prose(`No source lines: ${missing}.`)));
  panel.querySelector("ul").replaceChildren(...places, ...hints.map((hint) => make("li", {}, ...hintParts(hint))));
  panel.querySelector("pre").textContent = visible(listing.join("\n"));
  diagram.filter();
  showTimes(steps, [...found]);
}

/**
 * Shows a journey, and goes there.
 * A search may match thousands of messages, so it keeps the filters if any match passes them.
 */
function goToJourney(journey) {
  const isSearch = journey.others !== undefined;
  const found = [...journey.steps.flatMap(messagesOf), ...(journey.others ?? [])];
  if (!isSearch || !found.some((i) => diagram.passes(i))) releaseFiltersFor(found);
  showJourney(journey);
  find("diagram-section").scrollIntoView({ block: "start" });
  find("journey").querySelector("h3").focus({ preventScroll: true });
}

const hintParts = ({ pattern, sentence }) => [make("strong", {}, ...prose(pattern)), ": ", ...prose(sentence)];

/** Returns one line of a site. If the line ends with source code, the code is set below the sentence. */
function siteLine({ places, woken_at: waker }, line) {
  const source = [...places, waker].map((place) => place?.source).find((code) => code && line.endsWith(` ${code}`));
  if (!source) return make("span", { class: "site" }, ...prose(line));
  return make("span", { class: "site" }, ...prose(`${line.slice(0, -source.length).trimEnd()}:`), make("code", { class: "source" }, source));
}

/** Returns the lines that describe places in the program's source code. */
const siteLines = (sites = []) => sites.flatMap((site) => site.lines.map((line) => siteLine(site, line)));

/** A step: the number of its mark, its time, and its sentence, which leads to its messages. */
function stepItem(step) {
  const { time_us: time, sentence, number, place } = step;
  if (time === undefined) return make("li", {}, ...prose(sentence), ...siteLines(step.sites));
  const go = () => {
    const own = messagesOf(step);
    releaseFiltersFor(own);
    showTimes([step], own);
    if (own.length > 0) diagram.select(place.message ?? own[0]);
    find("diagram").scrollIntoView({ block: "nearest" });
  };
  const parts = [make("span", { class: "time" }, seconds(time)), linkTo("diagram", sentence, go), ...siteLines(step.sites)];
  return make("li", number ? { value: number } : {}, ...parts);
}

/** Shows the time of steps and messages, with some room around them; around an instant more, to see what else was. */
function showTimes(steps, found) {
  const positions = steps.flatMap(({ place }) => place?.position ?? []);
  for (const i of found) positions.push(scale.sent[i], scale.until[i]);
  // The slowest value may have waited on its first node, before any message carried it.
  for (const { fact } of steps) {
    if (fact?.type === "last-arrival") positions.push(scale.position(fact.time_us - fact.in_transit_us - fact.held_us));
  }
  if (positions.length === 0) return;
  const [from, to] = [positions.reduce((a, b) => Math.min(a, b)), positions.reduce((a, b) => Math.max(a, b))];
  const time = to - from < 1000 ? (diagram.last - diagram.first) / 40 : Math.max((to - from) * 0.06, 2000);
  const room = scale.isOrdered ? Math.max(0.9 * SLOT, (MAX_STRETCH * SLOT - (to - from)) / 2) : time;
  diagram.show(from - room, to + room);
}

/** Returns to all messages in colour. */
function closeJourney() {
  if (!diagram.journey) return;
  diagram.journey = null;
  find("journey").hidden = true;
  find("found").replaceChildren();
  diagram.filter();
}

/** Draws the messages of the journey above the grey ones, and why they were dropped. */
function drawJourney(context) {
  const isInView = (i) => scale.sent[i] <= diagram.to && scale.until[i] >= diagram.from;
  const drawn = diagram.highlighted().filter(isInView);
  for (const i of drawn) {
    context.lineWidth = 2;
    drawMessage(context, i, seriesColour(messages.rank[messages.kind[i]]));
  }
  if (!scale.isOrdered && diagram.pitch >= 12) drawReasons(context, drawn);
}

/** Returns a text, with an ellipsis in place of its end if it is wider than `room` pixels. */
function fitted(context, text, room) {
  let shown = text;
  for (let length = text.length - 1; length > 0 && context.measureText(shown).width > room; length -= 1) {
    shown = `${text.slice(0, length)}…`;
  }
  return shown;
}

/** Writes why messages were dropped, once for each place: attempts that were repeated would overlap. */
function drawReasons(context, drawn) {
  const written = [];
  const few = drawn.length <= FEW;
  for (const i of drawn) {
    if (wasDelivered(i)) {
      if (few) diagram.label(context, i, messages.types[messages.kind[i]]);
      continue;
    }
    const [, , x, y] = diagram.ends(i);
    if (x < diagram.left || x > diagram.width) continue;
    const [roomBefore, roomAfter] = [x - 8 - diagram.left, diagram.width - x - 8];
    const text = fitted(context, fateInWords(i), Math.max(roomBefore, roomAfter));
    const width = context.measureText(text).width;
    const left = width <= roomAfter ? x + 8 : x - 8 - width;
    if (written.some(([a, b, c]) => Math.abs(b - y) < 14 && a < left + width && left < a + c)) continue;
    written.push([left, y, width]);
    shade(context, "card", 0.85, left - 2, y - 8, width + 4, 16);
    context.textAlign = "left";
    context.fillStyle = colour("bad");
    context.fillText(text, left, y);
  }
}

/** An operation as a journey: its request, what became of it, and its completion. */
function showOperation(operation) {
  const { names, name, outcome, start_us, took_us, begun, ended, process, value } = report.operations;
  const own = exchange(operation);
  const thread = process[operation] % report.clients;
  const [client, node] = [`client ${thread}`, nodeNames[thread % report.nodes]];
  const [start, took] = [start_us[operation], took_us[operation]];
  const steps = [
    { time_us: start, node: client, op: begun[operation],
      sentence: `Process ${process[operation]} invoked ${names[name[operation]]} (operation ${begun[operation]}).` },
    ...own.map((i) => ({ time_us: messages.sent[i], node: messages.names[messages.src[i]], messages: [messages.id[i]],
      sentence: `${route(i)}: ${messages.types[messages.kind[i]]} (message ${messages.id[i]}), ${fateInWords(i)}.` })),
  ];
  const index = ended[operation];
  if (index !== null) {
    steps.push({ time_us: start + took, node: client, op: index,
      sentence: `The operation completed as ${OUTCOMES[outcome[operation]]} after ${span(took)} (operation ${index}): ${value[operation]}` });
  } else {
    steps.push({ sentence: "The operation was still open when the test ended." });
  }
  goToJourney({ title: `${names[name[operation]]} at ${node}, operation ${begun[operation]}`, steps });
}

const explanationLink = (explanation) =>
  linkTo("journey", explanation.title, () => loaded.then(() => goToJourney(explanation)));

/** What experiments have shown. Its steps are those of another run, so they lead to nothing in the diagram. */
function causeItem({ title, steps, command }) {
  const line = ({ time_us: time, sentence }) => make("li", {}, time === undefined ? sentence : `${seconds(time)}: ${sentence}`);
  const item = make("li", { id: "cause" }, make("strong", {}, "cause"), ` ${title}`, make("ul", {}, ...steps.map(line)));
  if (command) item.append("To reproduce: ", make("code", {}, command));
  return item;
}

/** Lists the exceptions that had no visible effect, apart from the findings and folded away. */
function listRoutine(exceptions) {
  find("routine").hidden = exceptions.length === 0;
  find("routine").querySelector("summary").textContent = `Routine log output: ${plural(exceptions.length, "exception")} without a visible effect`;
  find("routine").querySelector("ul").replaceChildren(...exceptions.map((exception) => make("li", {}, explanationLink(exception))));
}

/** Lists what went wrong: each cause once, and behind their number the others like it. */
function listExplanations() {
  const causes = new Map();
  report.explanations.forEach((explanation, index) => {
    if (report.routine.includes(index)) return;
    const cause = report.causes[index];
    causes.set(cause, [...(causes.get(cause) ?? []), explanation]);
  });
  const items = [...causes.values()].map(([first, ...others]) => {
    if (first.anomaly === "cause") return causeItem(first);
    const item = make("li", {}, make("strong", {}, first.anomaly), " ", explanationLink(first));
    if (others.length === 0) return item;
    const list = make("ul", {}, ...others.map((other) => make("li", {}, explanationLink(other))));
    item.append(make("details", {}, make("summary", {}, `${grouped(others.length)} similar`), list));
    return item;
  });
  const causeOfFullRun = showsMinimalRun ? fullReport.explanations.filter(({ anomaly }) => anomaly === "cause") : [];
  find("explanations").replaceChildren(...items, ...causeOfFullRun.map(causeItem));
  listRoutine(report.routine.map((index) => report.explanations[index]));
  if (report.unexplained > 0) find("unexplained").textContent = `${plural(report.unexplained, "more finding")} not shown. Run gloomers explain to list all of them.`;
}
