// Adds live updates, dialogs, charts and keyboard shortcuts to pages that also work without a script.
"use strict";

const REFRESH_MS = 2000;
const TIMEOUT_MS = 10000;
const TYPING_MS = 150;
const CHART_MS = 5 * 60 * 1000;

const root = document.documentElement;
const $ = (selector, parent = document) => parent.querySelector(selector);
const $$ = (selector) => [...document.querySelectorAll(selector)];

/** Reads a value from localStorage or sessionStorage, after writing it if one is given. */
function stored(area, key, value) {
  try {
    if (value !== undefined) window[area].setItem(key, JSON.stringify(value));
    return JSON.parse(window[area].getItem(key));
  } catch {
    return value; // The browser blocks storage.
  }
}

// Live updates

const live = { paused: false, error: "", updatedAt: new Date(), timer: 0, generation: 0 };

async function load(url) {
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  return { status: response.status, page: new DOMParser().parseFromString(await response.text(), "text/html") };
}

/** Updates a node in place, which preserves focus, selection and scroll position. */
function patch(node, next) {
  if (node.isEqualNode(next)) return;
  if (node.nodeType !== Node.ELEMENT_NODE) {
    node.nodeValue = next.nodeValue;
    return;
  }
  if (node.matches("input:focus, select:focus")) return;
  for (const name of node.getAttributeNames()) if (!next.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);

  const key = (child) => `${child.nodeName} ${child.dataset?.key ?? ""}`;
  const unused = Map.groupBy(node.childNodes, key);
  const children = [...next.childNodes].map((child) => {
    const existing = unused.get(key(child))?.shift();
    if (existing) patch(existing, child);
    return existing ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  children.forEach((child, index) => {
    // Moving an element would take its focus away, so the text before it moves instead.
    while (child.tagName && node.childNodes[index]?.nodeType === Node.TEXT_NODE) node.childNodes[index].remove();
    if (node.childNodes[index] !== child) node.insertBefore(child, node.childNodes[index] ?? null);
  });
}

async function refresh() {
  clearTimeout(live.timer);
  const generation = ++live.generation;
  const { status, page } = await load(location.href).catch(() => ({}));
  if (generation !== live.generation) return;
  const main = page && $("main", page);
  if (status === 401 || status === 403 || (status === 200 && $("#problem"))) return location.reload();
  if (main && (status === 200 || status === 404 || $("#problem"))) {
    patch($("main"), main);
    Object.assign(live, { error: "", updatedAt: new Date() });
    drawCharts();
  } else {
    live.error = (page && $("#problem p", page)?.textContent) || "The node does not respond.";
  }
  schedule();
}

/** Shows the state of live updates and starts the timer for the next one. */
function schedule() {
  const button = $("#live");
  if (!button) return;
  const [, label, tone] = [
    [live.paused, "Paused", "neutral"],
    [live.error, "Disconnected", "bad"],
    [$("#problem"), "Retrying", "warn"],
    [$("#stale"), "Stale", "warn"],
    [true, "Live", "good"],
  ].find(([applies]) => applies);
  button.textContent = label;
  button.className = `button small ${tone}`;
  const message = `${live.error} This page was last updated at ${live.updatedAt.toLocaleTimeString()}.`;
  if ($("#offline span").textContent !== message) $("#offline span").textContent = message;
  $("#offline").hidden = !live.error;
  clearTimeout(live.timer);
  if (!live.paused && !document.hidden) live.timer = setTimeout(refresh, REFRESH_MS);
}

function search(form) {
  const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
  history.replaceState(null, "", query.size ? `?${query}` : location.pathname);
  live.generation++;
  clearTimeout(live.timer);
  live.timer = setTimeout(refresh, TYPING_MS);
}

// Charts

function drawCharts() {
  const now = Date.now();
  for (const chart of $$(".chart[data-value]")) {
    const key = `chart ${chart.parentNode.dataset.epoch} ${chart.dataset.key}`;
    const earlier = (stored("sessionStorage", key) ?? []).filter(([time]) => time < now && now - time < CHART_MS);
    const samples = stored("sessionStorage", key, [...earlier, [now, Number(chart.dataset.value)]]);
    const rate = ([time, value], i) => [time, (Math.max(0, value - samples[i][1]) * 1000) / (time - samples[i][0])];
    const points = "counter" in chart.dataset ? samples.slice(1).map(rate) : samples;
    if (points.length) drawChart(chart, points, now);
  }
}

function drawChart(chart, points, now) {
  const format = (value) => value.toLocaleString("en", { maximumFractionDigits: 1 });
  $("strong", chart).textContent = format(points.at(-1)[1]);
  if (points.length < 2) return;
  const span = now - points[0][0];
  const peak = Math.max(...points.map(([, value]) => value));
  const line = points.map(([time, value]) => [100 - ((now - time) * 100) / span, 100 - (value * 90) / (peak || 1)]);
  $("polyline", chart).setAttribute("points", line.join(" "));
  $("polygon", chart).setAttribute("points", `0,100 ${line.join(" ")} 100,100`);
  const period = span < 120000 ? `${Math.round(span / 1000)} s` : `${Math.round(span / 60000)} min`;
  $("small", chart).textContent = `Peak ${format(peak)} in the last ${period}`;
}

// Dialogs, theme and keyboard

async function confirmInDialog(url) {
  const { status, page } = await load(url).catch(() => ({}));
  if (status !== 200) return location.assign(url);
  $("#confirm").replaceChildren($("main form", page));
  $("#confirm").showModal();
}

function toggleTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (root.dataset.theme || system) === "dark" ? "light" : "dark";
  root.dataset.theme = stored("localStorage", "theme", next === system ? "" : next);
}

function moveFocus(step) {
  const links = $$("main a.name");
  const current = links.findIndex((link) => link.closest("tr, li").contains(document.activeElement));
  links[Math.max(0, current + step)]?.focus();
}

const shortcuts = {
  "/": () => $("input[type=search]")?.select(),
  j: () => moveFocus(1),
  k: () => moveFocus(-1),
  "[": () => $("a[rel=prev]")?.click(),
  "]": () => $("a[rel=next]")?.click(),
  s: () => location.assign("/ui/"),
  c: () => location.assign("/ui/cluster"),
  t: toggleTheme,
  "?": () => $("#shortcuts").showModal(),
};

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || $("dialog[open]")) return;
  if (event.target.matches("input[type=search]") && event.key === "ArrowDown") moveFocus(1);
  else if (!event.target.matches("input, select") && shortcuts[event.key]) shortcuts[event.key]();
  else return;
  event.preventDefault();
});

document.addEventListener("click", (event) => {
  const control = event.target.closest("a, button");
  if (!control || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (control.matches("[data-confirm]")) confirmInDialog(control.href);
  else if (control.matches("dialog [data-cancel]")) control.closest("dialog").close();
  else if (control.id === "dismiss") $("#notice").remove();
  else if (control.id === "theme") toggleTheme();
  else if (control.id === "show-shortcuts") $("#shortcuts").showModal();
  else if (control.id === "live") {
    live.paused = !live.paused;
    schedule();
  } else return;
  event.preventDefault();
});

document.addEventListener("input", ({ target }) => {
  if (target.form?.matches("[role=search]")) search(target.form);
});

document.addEventListener("submit", (event) => {
  if (event.target.matches("[role=search]")) {
    event.preventDefault();
    search(event.target);
  } else if (event.submitter) {
    event.submitter.disabled = true;
  }
});

document.addEventListener("visibilitychange", () => {
  if ($("#live") && !live.paused && !document.hidden) refresh();
});

window.addEventListener("pageshow", (event) => {
  if (event.persisted) location.reload();
});

document.addEventListener("DOMContentLoaded", () => {
  const url = new URL(location.href);
  url.searchParams.delete("done");
  if ($("#notice")) history.replaceState(null, "", url);
  drawCharts();
  schedule();
});

// This runs before the first paint, so the page does not flash in the other theme.
root.classList.add("scripted");
root.dataset.theme = stored("localStorage", "theme") ?? "";
