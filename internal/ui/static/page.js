// Keeps the page and its log up to date. Text from the cluster is never parsed as HTML here.
const interval = 4000;
const maxLog = 100_000; // characters

const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

// update changes a node in place, so that focus, selection and scroll positions stay.
function update(old, next) {
  if (old.isEqualNode(next)) return;
  if (old.nodeType !== Node.ELEMENT_NODE || old.nodeName !== next.nodeName || old.id !== next.id) return old.replaceWith(next);
  for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old.id === "log") return;
  const wanted = [...next.childNodes];
  let at = old.firstChild;
  const take = () => {
    const present = at;
    at = at.nextSibling;
    return present;
  };
  for (const [i, child] of wanted.entries()) {
    const same = child.id && old.children.namedItem(child.id);
    while (same && at && at !== same) take().remove();
    if (!at || (at.id && at !== same && wanted.slice(i).some((later) => later.id === at.id))) {
      old.insertBefore(child, at);
    } else {
      update(take(), child);
    }
  }
  while (at) take().remove();
}

// load returns the current version of this page, or null.
function load() {
  return new Promise((done) => {
    const request = Object.assign(new XMLHttpRequest(), { responseType: "document", timeout: 30_000 });
    request.onloadend = () => done(request.response);
    request.open("GET", location.href);
    request.send();
  });
}

let following; // the log that is being streamed

// followLog streams the log that the page names. A hidden tab gives up its connection, since a browser has only six.
async function followLog() {
  const box = document.getElementById("log");
  const source = document.hidden ? undefined : box?.dataset.source;
  if (following?.source === source && following?.box === box) return;
  following?.abort();
  const own = (following = Object.assign(new AbortController(), { source, box }));
  if (!source) return;
  let text = "";
  const show = () => {
    const atEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 40;
    const plain = text.replace(/\x1b\[[0-9;]*[A-Za-z]/g, "");
    if (plain.startsWith(box.textContent)) box.append(plain.slice(box.textContent.length));
    else box.textContent = plain;
    box.normalize();
    if (atEnd) box.scrollTop = box.scrollHeight;
  };
  const timer = setInterval(show, 250);
  try {
    const reader = (await fetch(source, { signal: own.signal })).body.pipeThrough(new TextDecoderStream()).getReader();
    for (let part; !(part = await reader.read()).done; ) {
      text += part.value;
      if (text.length > 2 * maxLog) text = text.slice(-maxLog);
    }
    show();
  } catch {
    // The next refresh tries again, and reports a lost connection.
  }
  clearInterval(timer);
  if (following === own) following = undefined;
}

async function refresh() {
  const next = await load();
  const main = next?.getElementById("main");
  if (main) {
    document.title = next.title;
    update(document.getElementById("main"), main);
  }
  const connection = document.getElementById("connection");
  const text = main ? "Live" : "Outdated: wherry ui does not answer";
  if (connection.textContent !== text) connection.textContent = text;
  connection.className = main ? "state ok" : "state critical";
}

for (;;) {
  followLog();
  await sleep(interval);
  if (!document.hidden) await refresh();
}
