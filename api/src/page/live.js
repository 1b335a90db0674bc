// Keeps the page current: fetches it again and changes only what differs, so that focus, selection, scroll positions
// and open lists stay. It never leaves an old verdict looking current.
"use strict";
(() => {
  const EVERY_MS = 5000;
  const DEADLINE_MS = 6000;
  // The node's audit log records each refusal.
  const REFUSED_MS = 60000;

  const byId = (id) => document.getElementById(id);
  const icon = (page) => page.querySelector("link[rel=icon]");
  const assets = (page) => [...page.querySelectorAll("style, script")].map((part) => part.textContent).join();
  const ownAssets = assets(document);
  const pause = byId("pause");
  let paused = false;
  let timer;
  let round = 0;

  function morph(old, fresh) {
    if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
      old.replaceWith(fresh.cloneNode(true));
    } else if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    } else {
      for (const name of old.getAttributeNames()) {
        if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
      }
      for (const { name, value } of fresh.attributes) {
        if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      }
      morphChildren(old, fresh);
    }
  }

  // An element with an id is never moved, which would drop its focus: others come and go around it.
  function morphChildren(old, fresh) {
    const wanted = new Set([...fresh.children].map((child) => child.id));
    for (const child of [...old.children]) {
      if (child.id && !wanted.has(child.id)) child.remove();
    }
    [...fresh.childNodes].forEach((child, index) => {
      const kept = child.id && [...old.children].find((candidate) => candidate.id === child.id);
      while (kept && old.childNodes[index] !== kept) old.childNodes[index].remove();
      const current = old.childNodes[index];
      if (current && (kept || !current.id)) morph(current, child);
      else old.insertBefore(child.cloneNode(true), current ?? null);
    });
    while (old.childNodes.length > fresh.childNodes.length) old.lastChild.remove();
  }

  function show(page) {
    // The node was upgraded, and its page may not suit this script.
    if (assets(page) !== ownAssets) return location.reload();
    for (const part of page.querySelectorAll("[data-live]")) morph(byId(part.id), part);
    document.title = page.title;
    icon(document).href = icon(page).href;
    delete document.body.dataset.stale;
    byId("stale").replaceChildren();
  }

  function showStale(kind, headline, advice) {
    const text = `${advice} Everything below is from ${byId("time").textContent}.`;
    if (byId("stale").textContent !== text) byId("stale").textContent = text;
    if (byId("headline").textContent !== headline) byId("headline").textContent = headline;
    document.title = `${headline} · Consigner`;
    icon(document).href = icon(document).dataset.stale;
    document.body.dataset.stale = kind;
  }

  async function ask() {
    try {
      const answer = await fetch(location.pathname, { cache: "no-store", signal: AbortSignal.timeout(DEADLINE_MS) });
      if (answer.ok) {
        const page = new DOMParser().parseFromString(await answer.text(), "text/html");
        return page.getElementById("verdict") ? { page } : { why: "has been replaced by something else at its address." };
      }
      const said = await answer.json().catch(() => ({}));
      const isRefused = answer.status === 401 || answer.status === 403;
      return { why: `answers ${answer.status}: ${said.error ?? "no reason given"}.`, isRefused };
    } catch {
      return { why: "does not answer. The other nodes may still sign: open the page of one of them." };
    }
  }

  async function update() {
    clearTimeout(timer);
    const mine = ++round;
    if (paused) return;
    const { page, why, isRefused } = await ask();
    if (mine !== round) return;
    timer = setTimeout(update, isRefused ? REFUSED_MS : EVERY_MS);
    const node = byId("node").textContent;
    if (page) show(page);
    else showStale("lost", `Unknown: this page has lost ${node}`, `${node} ${why} This page keeps asking.`);
  }

  pause.addEventListener("click", () => {
    paused = !paused;
    pause.textContent = paused ? "Resume updates" : "Pause updates";
    if (paused && !document.body.dataset.stale) {
      showStale("paused", `Paused. Last seen: ${byId("headline").textContent}`, "Updates are paused.");
    }
    update();
  });
  // Browsers slow down the timers of a hidden tab.
  document.addEventListener("visibilitychange", () => document.hidden || update());
  pause.hidden = false;
  byId("reload").hidden = true;
  timer = setTimeout(update, EVERY_MS);
})();
