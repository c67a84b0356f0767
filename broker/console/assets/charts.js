// Draws each <figure data-chart="UNIT"> from the history at the URL in data-history, and fetches only new samples later.
// A figure's legend names its series with data-series, and its styles give their colors.
"use strict";
(() => {
  const WINDOW_S = 3600;
  const WINDOW_MIN_S = 300;
  const REFRESH_MS = 5000;
  const HEIGHT = 170;

  const container = document.querySelector("[data-history]");
  if (!container) return;

  const short = (value) => Number(value.toPrecision(3)).toLocaleString("en");
  function bytes(value) {
    const power = Math.min(5, Math.floor(Math.log2(Math.max(value, 1)) / 10));
    return `${short(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
  }
  const binarySteps = Array.from({ length: 56 }, (_, power) => 2 ** power);
  const UNITS = {
    bytes: { text: bytes, steps: binarySteps, least: 1024 },
    rate: { text: (value) => `${bytes(value)}/s`, steps: binarySteps, least: 1024 },
    millicores: { text: (value) => `${short(value / 10)} %`, least: 100 },
    micros: { text: (value) => `${short(value / 1000)} ms`, least: 1000 },
  };
  const clock = (seconds, timeStyle) => `${new Date(seconds * 1000).toLocaleTimeString("en-GB", { timeStyle, timeZone: "UTC" })} UTC`;

  let samples = [];

  function createChart(figure) {
    const unit = UNITS[figure.dataset.chart];
    const legends = [...figure.querySelectorAll("[data-series]")];
    const target = figure.querySelector(".plot");
    const color = (element, property) => () => getComputedStyle(element)[property];
    const axis = {
      stroke: color(target, "color"),
      font: `11px ${getComputedStyle(target).fontFamily}`,
      ticks: { show: false },
      grid: { stroke: color(target, "borderColor"), width: 1 },
    };

    function showValues(plot) {
      const pointed = plot.cursor.idx ?? null;
      const index = pointed ?? plot.data[0].length - 1;
      figure.querySelector("time").textContent = pointed === null ? "" : clock(plot.data[0][index], "medium");
      legends.forEach((legend, series) => {
        const value = plot.data[series + 1][index] ?? null;
        legend.querySelector("b").textContent = value === null ? "no data" : unit.text(value);
      });
    }

    const series = legends.map((legend) => {
      const stroke = color(legend.querySelector("i"), "backgroundColor");
      const fill = () => stroke().replace(")", ", 0.1)");
      return { stroke, fill, width: 1.5, points: { show: false } };
    });
    const plot = new uPlot(
      {
        width: target.clientWidth,
        height: HEIGHT,
        padding: [10, 32, 0, 0],
        legend: { show: false },
        cursor: { y: false, drag: { x: false }, sync: { key: "history" } },
        scales: {
          x: { range: (_, min, max) => [Math.min(min, max - WINDOW_MIN_S), max] },
          y: { range: (_, __, max) => [0, Math.max(max * 1.15, unit.least)] },
        },
        axes: [
          {
            ...axis,
            grid: { show: false },
            size: 26,
            gap: 10,
            space: 80,
            incrs: [60, 120, 300, 600, 900, 1800],
            values: (_, ticks) => ticks.map((tick) => clock(tick, "short")),
          },
          { ...axis, size: 72, space: 32, incrs: unit.steps, values: (_, ticks) => ticks.map(unit.text) },
        ],
        series: [{}, ...series],
        hooks: { setCursor: [showValues], setData: [showValues] },
      },
      [[], ...legends.map(() => [])],
      target,
    );
    new ResizeObserver(() => plot.setSize({ width: target.clientWidth, height: HEIGHT })).observe(target);
    document.addEventListener("console:theme", () => plot.redraw(false));
    const column = (legend) => samples.map((sample) => sample.totals?.[legend.dataset.series] ?? null);
    return () => plot.setData([samples.map((sample) => sample.time), ...legends.map(column)]);
  }

  const charts = [...document.querySelectorAll("[data-chart]")].map(createChart);

  async function refresh() {
    const paused = document.getElementById("live")?.dataset.state === "Paused";
    if (!document.hidden && !paused) {
      try {
        const response = await fetch(`${container.dataset.history}?after=${samples.at(-1)?.time ?? 0}`, {
          headers: { "X-Console-Poll": "1" },
          signal: AbortSignal.timeout(REFRESH_MS),
        });
        samples.push(...(await response.json()));
        const oldest = samples.at(-1)?.time - WINDOW_S;
        samples = samples.filter((sample) => sample.time > oldest);
        charts.forEach((draw) => draw());
      } catch {
        // console.js reports a broker that does not answer.
      }
    }
    setTimeout(refresh, REFRESH_MS);
  }
  refresh();
})();
