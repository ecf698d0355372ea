// Search by value, by the number of a message, or by the index of an operation.

/** Members of a body that are of the protocol and not of the program. */
const ENVELOPE = ["type", "msg_id", "in_reply_to"];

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

/** Whether a number, a string or a key that `fits` stands anywhere in a body; also in a text that is JSON itself. */
function carries(body, fits) {
  const inside = (part) => {
    if (typeof part === "string") return fits(part) || (/^[[{]/.test(part) && typeof parsed(part) === "object" && inside(parsed(part)));
    if (part === null || typeof part !== "object") return fits(String(part));
    if (Array.isArray(part)) return part.some(inside);
    return Object.entries(part).some(([key, member]) => fits(key) || inside(member));
  };
  return Object.entries(body).some(([key, member]) => !ENVELOPE.includes(key) && inside(member));
}

/** The messages with a value that is the text, or else with one in which it is a word. */
async function carriers(text) {
  const { texts, lists } = await bodies();
  const listed = listsWith(lists, text);
  const raw = JSON.stringify(text).slice(1, -1);
  const among = (fits) => [...texts.keys()].slice(0, messages.count).filter((i) => listed.has(i) ||
    ((texts[i].includes(raw) || texts[i].includes("\\")) && carries(parsed(texts[i]), fits)));
  const whole = among((part) => part === text);
  if (whole.length > 0) return { found: whole };
  const word = new RegExp(`(^|[^\\w.])${text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&")}($|[^\\w.])`);
  return { found: among((part) => word.test(part)), isPart: true };
}

/** The first message that brought each participant the value, as steps. */
function arrivals(found) {
  const had = new Set(found.slice(0, 1).map((i) => ends.src[i]));
  const steps = [];
  const delivered = found.filter(wasDelivered).sort((a, b) => messages.sent[a] + messages.took[a] - messages.sent[b] - messages.took[b]);
  for (const i of delivered) {
    if (had.has(ends.dest[i]) || isClient(ends.dest[i])) continue;
    had.add(ends.dest[i]);
    steps.push({ time_us: messages.sent[i] + messages.took[i], node: messages.names[messages.dest[i]], messages: [messages.id[i]],
      sentence: `${messages.names[messages.dest[i]]} was first sent the value by ${messages.names[messages.src[i]]} (message ${messages.id[i]}).` });
  }
  return steps;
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
    const { found, isPart } = await carriers(text);
    const missing = [...(await bodies()).lists.values()].filter(({ more }) => more === undefined).length;
    const but = missing > 0 ? ` The long lists of ${plural(missing, "later message")} are not included in this report.` : "";
    if (found.length === 0) return miss(`No message contains ${typed}.${but}`);
    const dropped = found.filter((i) => !wasDelivered(i)).length;
    const outcome = `${plural(found.length, "message")} with ${typed}${isPart ? " inside a string" : ""}${dropped > 0 ? `, ${dropped} not delivered` : ""}`;
    goToJourney({ title: outcome, steps: arrivals(found), others: found });
    return `${outcome}.${but}`;
  },

  message(text) {
    const i = messages.byId.get(Number(text));
    if (i === undefined) return miss(`No message has ID ${text}.`);
    closeJourney();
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
  find("found").textContent = await SEARCHES[by](text.trim());
}

function startSearch() {
  find("search").addEventListener("submit", (event) => {
    event.preventDefault();
    if (find("wanted").value.trim()) search(find("search-by").value, find("wanted").value);
  });
}
