// Search by value, by the number of a message, or by the index of an operation.

/** Members of a body that are of the protocol and not of the program. */
const ENVELOPE = ["type", "msg_id", "in_reply_to"];

/** The number of elements of a list within a list that have a path of their own. */
const TUPLE_LENGTH = 4;

/** Numbers as they are written: a script would round large ones. */
const exact = (key, value, context) => (typeof value === "number" ? context?.source ?? String(value) : value);

/** What a text means as JSON, or the text itself. */
function parsed(text) {
  try {
    return JSON.parse(text, exact);
  } catch {
    return text;
  }
}

/**
 * Returns the fields of a body that contain a number, string or key that `fits`. Looks inside strings of JSON too.
 * `fits` also gets the path of that part, which is written as in `scalars.rs`.
 */
function fieldsWith(body, fits) {
  const inside = (part, path) => {
    if (typeof part === "string") return fits(part, path) || (/^[[{]/.test(part) && typeof parsed(part) === "object" && inside(parsed(part), path));
    if (part === null || typeof part !== "object") return fits(String(part), path);
    if (Array.isArray(part)) return part.some((element, index) => inside(element, `${path}[${path.endsWith("]") && index < TUPLE_LENGTH ? index : ""}]`));
    return Object.entries(part).some(([key, member]) => fits(key, `${path}{}`) || inside(member, `${path}.${/^\d+$/.test(key) ? "*" : key}`));
  };
  return Object.keys(body).filter((key) => !ENVELOPE.includes(key) && inside(body[key], `${body.type ?? "?"}.${key}`));
}

/**
 * Finds the messages and fields with a value equal to the text. If there are none, it looks for the text as a word.
 * If a client sent the text, a message between servers counts only by the fields that hold values, as in explanations.
 */
async function matches(text) {
  const { texts, lists } = await bodies();
  const listed = listsWith(lists, text);
  const raw = JSON.stringify(text).slice(1, -1);
  const among = (fits) => {
    const found = new Map();
    for (let i = 0; i < messages.count; i += 1) {
      // A long list is stored apart from its body, so only its matching element is put back.
      const body = listed.has(i) ? texts[i].slice(0, lists.get(i).at + 1) + text + texts[i].slice(lists.get(i).at + 1) : texts[i];
      if (!body.includes(raw) && !body.includes("\\")) continue;
      const fields = fieldsWith(parsed(body), (part, path) => fits(part, path, i));
      if (fields.length > 0) found.set(i, fields);
    }
    return found;
  };
  const whole = among((part) => part === text);
  if (report.value_paths !== null && [...whole.keys()].some((i) => isClient(ends.src[i]))) {
    const paths = new Set(report.value_paths);
    const fields = among((part, path, i) => part === text && (hasClient(i) || paths.has(path)));
    return { fields, lookalikes: whole.size - fields.size };
  }
  if (whole.size > 0) return { fields: whole };
  const word = new RegExp(`(^|[^\\w.])${text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&")}($|[^\\w.])`);
  return { fields: among((part) => word.test(part)), isPart: true };
}

/**
 * Lists the first match for each receiver, type and field, as steps. A message that arrived is preferred. The text
 * need not be a client's value, so a step names the field and claims nothing more.
 */
function firstMatches(fields, typed, isTraced) {
  const timeOf = (i) => messages.sent[i] + (wasDelivered(i) ? messages.took[i] : 0);
  const toServers = [...fields.keys()].filter((i) => !isClient(ends.dest[i]));
  toServers.sort((a, b) => wasDelivered(b) - wasDelivered(a) || timeOf(a) - timeOf(b));
  const first = new Map();
  for (const i of toServers) {
    const key = JSON.stringify([ends.dest[i], messages.kind[i], fields.get(i)]);
    if (!first.has(key)) first.set(key, i);
  }
  const step = (i) => {
    const names = fields.get(i).map((name) => JSON.stringify(name)).join(" and ");
    const fate = wasDelivered(i) ? "" : `, ${fateInWords(i)}`;
    const to = messages.names[messages.dest[i]];
    const node = wasDelivered(i) ? to : messages.names[messages.src[i]];
    return { time_us: timeOf(i), node, to, messages: [messages.id[i]], fate: fateName(messages.fate[i]),
      sentence: `${route(i)}: ${messages.types[messages.kind[i]]} has ${typed} in ${names} (message ${messages.id[i]})${fate}.` };
  };
  const steps = [...first.values()].sort((a, b) => timeOf(a) - timeOf(b)).map(step);
  if (steps.length === 0) return [];
  const caveat = isTraced ? "" : " A field may mean something else, such as a count.";
  return [{ sentence: `This list has the first match for each receiver and field.${caveat}` }, ...steps];
}

/** Says that nothing was found; what an earlier search found is no longer shown. */
function miss(text) {
  find("found").className = "bad";
  closeJourney();
  diagram.select(-1);
  return text;
}

const SEARCHES = {
  async value(typed) {
    // A string may be typed as JSON, in quotes.
    const text = /^".*"$/.test(typed) ? String(parsed(typed)) : typed;
    const { fields, isPart, lookalikes } = await matches(text);
    const found = [...fields.keys()];
    const missing = [...(await bodies()).lists.values()].filter(({ more }) => more === undefined).length;
    const but = missing > 0 ? ` The long lists of ${plural(missing, "later message")} are not included in this report.` : "";
    if (found.length === 0) return miss(`No message contains ${typed}.${but}`);
    const dropped = found.filter((i) => !wasDelivered(i)).length;
    const outcome = `${plural(found.length, "message")} with ${typed}${isPart ? " inside a string" : ""}${dropped > 0 ? `, ${dropped} not delivered` : ""}`;
    goToJourney({ title: outcome, steps: firstMatches(fields, typed, lookalikes !== undefined), others: found });
    const others = lookalikes > 0 ? ` Not shown: ${plural(lookalikes, "message")} with ${typed} in a field that is not known to hold values.` : "";
    return `${outcome}.${others}${but}`;
  },

  message(text) {
    const i = messages.byId.get(Number(text));
    if (i === undefined) return miss(`No message has ID ${text}.`);
    closeJourney();
    releaseFiltersFor([i]);
    if (hasClient(i) && !diagram.withClients) find("with-clients").click();
    diagram.reveal(i);
    find("diagram-section").scrollIntoView({ block: "start" });
    return `Message ${text}: ${route(i)}, ${fateInWords(i)}.`;
  },

  operation(text) {
    const operation = operationAt(Number(text));
    if (operation < 0) return miss(`No client operation in this report has index ${text}.`);
    showOperation(operation);
    return operationInWords(operation).replaceAll("\n", "; ");
  },
};

/** Searches, and says what was found. */
async function search(by, text) {
  await loaded;
  find("found").className = "";
  find("found").textContent = visible(await SEARCHES[by](text.trim()));
  // The terminal may cite the values, messages and operations of the full run, which the minimal test numbers anew.
  if (showsMinimalRun) find("found").append(" Only the minimal test was searched, not the ", make("a", { href: "?full" }, "Full run"), ".");
}

function startSearch() {
  find("search").addEventListener("submit", (event) => {
    event.preventDefault();
    if (find("wanted").value.trim()) search(find("search-by").value, find("wanted").value);
  });
}
