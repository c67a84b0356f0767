// The live tail of a topic. Each poll returns the newest rows after a cursor, and the query string for the next poll.
"use strict";
(() => {
  const POLL_MS = 1000;
  const TIMEOUT_MS = 10000;
  const ROWS_MAX = 500;

  const toggle = document.getElementById("tail");
  if (!toggle) return;
  const rows = document.getElementById("records");
  const banner = document.getElementById("connection");
  const notices = document.getElementById("notices");
  // The page's own notices stay, because they describe its first rows.
  const tailNotices = document.createElement("div");
  tailNotices.className = "notices";
  let query = toggle.dataset.query;
  let paused = false;

  function show(problem) {
    if (banner.textContent !== problem) banner.textContent = problem;
    const state = paused ? "Paused" : problem ? "Offline" : "Live";
    if (toggle.textContent !== state) toggle.textContent = toggle.dataset.state = state;
  }

  function showNotices(fresh) {
    const isNew = (notice) => ![...notices.children].some((old) => old !== tailNotices && old.isEqualNode(notice));
    tailNotices.replaceChildren(...[...fresh.children].filter(isNew));
    if (tailNotices.hasChildNodes()) notices.append(tailNotices);
    else tailNotices.remove();
  }

  function addRows(fresh) {
    if (!fresh.length) return;
    document.getElementById("no-records")?.remove();
    for (const row of fresh) row.classList.add("arrived");
    rows.prepend(...fresh);
    if (rows.children.length <= ROWS_MAX) return;
    while (rows.children.length > ROWS_MAX) rows.lastElementChild.remove();
    // The next page would no longer continue where this one ends.
    document.getElementById("next")?.remove();
    const scan = document.getElementById("scan");
    if (scan) scan.textContent = `Only the newest ${ROWS_MAX} rows are kept. Reload to page through older records.`;
  }

  async function poll() {
    const options = { headers: { "X-Console-Poll": "1" }, signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await fetch(toggle.dataset.url + query, options);
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
    // The permission was revoked or the topic was deleted. A broker that is starting also answers 404, but not with a page.
    const isGone = [403, 404].includes(response.status) && fresh.getElementById("main");
    if (response.status === 401 || isGone) return location.reload();
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    if (paused) return;
    const body = fresh.getElementById("records");
    query = body.dataset.query;
    showNotices(fresh.getElementById("notices"));
    addRows([...body.children]);
  }

  async function tick() {
    const selection = getSelection();
    const isSelecting = !selection.isCollapsed && rows.contains(selection.anchorNode);
    if (!paused && !document.hidden && !isSelecting) {
      await poll().then(
        () => show(""),
        () => show("The live tail gets no answer, so newer records may be missing. Retrying…"),
      );
    }
    setTimeout(tick, POLL_MS);
  }

  toggle.addEventListener("click", () => {
    paused = !paused;
    show("");
  });
  setTimeout(tick, POLL_MS);
})();
