// The message that is selected: what became of it, and its body.

/** How many characters of a body are shown at first. */
const MOST_SHOWN = 10_000;

/** Shows a message in a corner of the window; -1 shows none. */
async function describe(i) {
  const panel = find("message");
  panel.hidden = i < 0;
  if (i < 0) return;
  panel.querySelector("h3").textContent = `${route(i)}: ${messages.types[messages.kind[i]]}`;
  const facts = [["message", messages.id[i]], ["sent", seconds(messages.sent[i])], ["fate", fateInWords(i)]];
  const copy = messages.again.get(i);
  if (copy) facts.push(["duplicate", fateInWords(i, copy)]);
  const list = (await bodies()).lists.get(i);
  const body = await bodyOf(i);
  if (diagram.selected !== i) return;
  if (list?.isSorted) {
    const what = list.more === undefined ? "not included in this report" : "shown sorted; the original order may differ";
    facts.push(["list", `${plural(list.length, "number")}, ${what}`]);
  }
  const text = visible(pretty(body));
  const rest = text.length - MOST_SHOWN;
  panel.querySelector("dl").replaceChildren(...define(facts));
  stderr.describe(i);
  panel.querySelector("pre").textContent = rest > 0 ? `${text.slice(0, MOST_SHOWN)}…` : text;
  const more = find("whole-body");
  more.hidden = rest <= 0;
  more.textContent = `show ${plural(rest, "more character")}`;
  more.onclick = () => {
    panel.querySelector("pre").textContent = text;
    more.hidden = true;
  };
}

/** Scrolls the page if the panel of the message covers the point of a click, so that the clicked thing stays in sight. */
function uncover({ clientX, clientY }) {
  const MARGIN = 40;
  const { left, top } = find("message").getBoundingClientRect();
  if (!find("message").hidden && clientX >= left && clientY >= top) scrollBy(0, clientY - top + MARGIN);
}

/** Indents JSON, if that does not change it; lists of scalars stay on one line. Other text is returned unchanged. */
function pretty(text) {
  try {
    const parsed = JSON.parse(text);
    const bare = (json) => json.replace(/\s/g, "");
    if (bare(JSON.stringify(parsed)) !== bare(text)) return text;
    return JSON.stringify(parsed, null, 2)
      .replace(/\[\n\s+([^[\]{}]*?)\n\s+\]/g, (_, inner) => `[${inner.replace(/\n\s+/g, " ")}]`);
  } catch {
    return text;
  }
}
