// Live updates, search as you type, copy buttons, and double clicks. Every page also works without them.
//
// A page with <main data-live="SECONDS"> fetches its own URL and merges the answer into the document. Forms and elements
// with data-keep are left alone, and an element with data-pending asks for an early update. Rows should have an id, so
// that they keep their focus when their order changes.
"use strict";
(() => {
  const TICK_MS = 1000;
  const PROBE_TIMEOUT_MS = 2000;
  const PAGE_TIMEOUT_MS = 8000;
  const SEARCH_DELAY_MS = 200;

  const main = document.getElementById("main");
  if (!main) return;
  const banner = document.getElementById("connection");
  const toggle = document.getElementById("live");
  const alarm = document.getElementById("alarm");
  const statusOfPage = () => main.querySelector("[data-status]")?.dataset.status;

  let paused = false;
  let lastAnswer = new Date();
  let lastUpdate = performance.now();
  let lastStatus;
  let newestUpdate = 0;
  let updating = false;

  function showConnection(connected) {
    if (connected) lastAnswer = new Date();
    const text = connected
      ? ""
      : `This broker stopped answering at ${lastAnswer.toLocaleTimeString()}. The page is out of date. Retrying…`;
    if (banner.textContent !== text) banner.textContent = text;
    if (!toggle) return;
    const state = paused ? "Paused" : connected ? "Live" : "Offline";
    if (toggle.textContent !== state) toggle.textContent = toggle.dataset.state = state;
  }

  async function get(url, timeout, isPoll) {
    const headers = isPoll ? { "X-Console-Poll": "1" } : {};
    const response = await fetch(url, { headers, signal: AbortSignal.timeout(timeout) });
    if (response.status === 401 || response.redirected) location.reload();
    // A page for something that was deleted is an answer. A proxy's error page is not.
    if (!response.ok && response.status !== 404) throw new Error(`HTTP ${response.status}`);
    return response.text();
  }

  function merge(fresh, isPoll) {
    const selection = getSelection();
    const isSelected = (node) => isPoll && !selection.isCollapsed && selection.containsNode(node, true);
    const isKept = (node) =>
      node.nodeType === Node.TEXT_NODE
        ? isSelected(node)
        : node.matches?.("form, [data-keep]") || (node.matches?.("table") && isSelected(node));
    Idiomorph.morph(main, [...fresh.childNodes], {
      morphStyle: "innerHTML",
      callbacks: {
        // A kept element may only be paired with one of its own kind.
        beforeNodeMorphed: (old, next) => !(isKept(old) && old.getAttribute?.("id") === next.getAttribute?.("id")),
        beforeAttributeUpdated: (name) => name !== "open",
      },
    });
    document.dispatchEvent(new Event("console:updated"));
  }

  async function update(isPoll) {
    const id = ++newestUpdate;
    updating = true;
    try {
      const html = await get(location.href, PAGE_TIMEOUT_MS, isPoll);
      if (id !== newestUpdate) return;
      const fresh = new DOMParser().parseFromString(html, "text/html").getElementById("main");
      merge(fresh, isPoll);
      showStatus();
      showConnection(true);
    } catch {
      if (id === newestUpdate) showConnection(false);
    } finally {
      if (id === newestUpdate) {
        updating = false;
        lastUpdate = performance.now();
      }
    }
  }

  // The status names the dead brokers. It is shown at once, because a page can take seconds while a broker is hung.
  function showStatus() {
    if (alarm.textContent !== (lastStatus ?? "")) alarm.textContent = lastStatus;
    alarm.hidden = !lastStatus || lastStatus === statusOfPage();
  }

  async function tick() {
    if (!paused && !document.hidden) {
      try {
        const status = await get(`${main.dataset.root}/status`, PROBE_TIMEOUT_MS, true);
        const changed = status !== (lastStatus ?? status);
        const outdated = banner.textContent !== "" || status !== (statusOfPage() ?? status);
        const interval = main.querySelector("[data-pending]") ? 0 : main.dataset.live * 1000;
        const due = performance.now() - lastUpdate >= interval - TICK_MS / 2;
        if (!banner.textContent) lastAnswer = new Date();
        lastStatus = status;
        showStatus();
        if (changed || (!updating && (outdated || due))) update(true);
      } catch {
        showConnection(false);
      }
    }
    setTimeout(tick, TICK_MS);
  }

  if (main.dataset.live) setTimeout(tick, TICK_MS);
  toggle?.addEventListener("click", () => {
    paused = !paused;
    showConnection(!banner.textContent);
  });

  let searchTimer;
  document.addEventListener("input", (event) => {
    const form = event.target.closest("[data-search]");
    if (!form) return;
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => {
      const parameters = [...new FormData(form)].filter(([name, value]) => name !== "q" || value);
      history.replaceState(null, "", `?${new URLSearchParams(parameters)}`);
      update(false);
    }, SEARCH_DELAY_MS);
  });

  document.addEventListener("keydown", (event) => {
    const search = document.getElementById("search");
    if (event.key !== "/" || !search || event.target.matches("input, textarea, select")) return;
    event.preventDefault();
    search.select();
  });

  document.addEventListener("click", async (event) => {
    const button = event.target.closest("[data-copy]");
    if (!button) return;
    const source = button.previousElementSibling;
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "Copied";
      setTimeout(() => (button.textContent = "Copy"), 1500);
    } catch {
      // Browsers offer the clipboard only over HTTPS and on localhost.
      getSelection().selectAllChildren(source);
    }
  });

  // The second half of a double click can reach the next page, and confirm what the user has not seen.
  document.addEventListener("click", (event) => {
    if (event.detail > 1 && event.target.closest("button[type=submit], button:not([type])")?.form) event.preventDefault();
  });

  // A form that the user goes back to is a new submission, even with the same input.
  addEventListener("pageshow", (event) => {
    if (event.persisted) for (const id of document.getElementsByName("submission")) id.value += "+";
  });

  // On a phone, the navigation scrolls sideways.
  const current = document.querySelector(".sidebar [aria-current]");
  if (current) current.parentElement.scrollLeft = current.offsetLeft - innerWidth / 3;
})();
