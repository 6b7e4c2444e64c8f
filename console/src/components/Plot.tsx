// A plot over time, with a legend that shows the values under the pointer.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { isDark } from "../app/theme";
import { formatTime } from "../lib/format";
import { useObservable } from "../lib/observable";
import "./plot.css";

export interface PlotSeries {
  label: string;
  /** The name of a color in plot.css. */
  color: "primary" | "secondary" | "warning" | "danger";
  /** One per time. `null` is a gap. */
  values: (number | null)[];
  /** The legend's value while the pointer is elsewhere. */
  summary: number | null | undefined;
}

interface PlotProps {
  /** Describes the plot to screen readers. */
  label: string;
  timesMs: number[];
  series: PlotSeries[];
  rangeMs: [since: number, until: number];
  format: (value: number) => string;
  /** Draws stacked bars of this width, which start at their times. */
  barMs?: number;
  /** Called when the user drags across a period, or clicks a bar. */
  onSelect?: (sinceMs: number, untilMs: number) => void;
  /** Plots of one group share their cursor. */
  group?: string;
  heightPx?: number;
}

const DAY_S = 86_400;
const clockTime = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit" });
const day = new Intl.DateTimeFormat("en-US", { month: "short", day: "numeric" });

export function Plot(props: PlotProps) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const latest = useRef(props);
  latest.current = props;
  const [index, setIndex] = useState<number | null>(null);
  const dark = useObservable(isDark);
  const { label, timesMs, series, format, rangeMs } = props;

  useLayoutEffect(() => {
    const element = host.current;
    if (!element) return;
    const created = new uPlot(options(element, latest, setIndex), toData(latest.current), element);
    plot.current = created;
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: created.height }));
    observer.observe(element);
    void document.fonts.ready.then(() => plot.current?.redraw(false, true));
    return () => {
      observer.disconnect();
      created.destroy();
      plot.current = undefined;
    };
  }, [dark]);
  useLayoutEffect(() => plot.current?.setData(toData(props)), [timesMs, series, ...rangeMs]);

  const pointedMs = index === null ? undefined : timesMs[index];
  return (
    <div class="plot">
      <div class="plot-legend">
        {series.map(({ label, color, values, summary }) => {
          const value = index === null ? summary : values[index];
          return (
            <span key={label} class="plot-key" data-color={color}>
              <span class="muted">{label}</span>
              <span class="medium numeric">{value === null || value === undefined ? "—" : format(value)}</span>
            </span>
          );
        })}
        {pointedMs !== undefined && <span class="plot-time muted numeric">{formatTime(pointedMs).slice(5)}</span>}
      </div>
      <div ref={host} class={`plot-canvas ${props.onSelect ? "selectable" : ""}`} role="img" aria-label={label} />
    </div>
  );
}

/** Bars are stacked by drawing running totals, the tallest first. */
function toData({ timesMs, series, barMs }: PlotProps): uPlot.AlignedData {
  const times = timesMs.map((timeMs) => (timeMs + (barMs ?? 0) / 2) / 1000);
  if (!barMs) return [times, ...series.map(({ values }) => values)];
  const total = (first: number, at: number) =>
    series.slice(first).reduce((sum, { values }) => sum + (values[at] ?? 0), 0);
  return [times, ...series.map((_, first) => times.map((_, at) => total(first, at) || null))];
}

function options(
  element: HTMLElement,
  props: { current: PlotProps },
  onIndex: (index: number | null) => void,
): uPlot.Options {
  // A canvas cannot use `light-dark()`, so the browser resolves each color first.
  function color(variable: string): string {
    element.style.color = `var(--${variable})`;
    return getComputedStyle(element).color;
  }
  const { barMs, series, group, heightPx = 150, onSelect } = props.current;
  const axis = { stroke: color("text-muted"), font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
  return {
    width: element.clientWidth,
    height: heightPx,
    padding: [8, 12, 0, 0],
    legend: { show: false },
    cursor: {
      y: false,
      points: { show: barMs ? false : undefined, size: 6 },
      drag: { x: !!onSelect, y: false, setScale: false, dist: 4 },
      sync: group ? { key: group } : undefined,
    },
    scales: {
      x: { range: () => [props.current.rangeMs[0] / 1000, props.current.rangeMs[1] / 1000] },
      y: { range: (_, __, max) => [0, Math.max(barMs ? 2 : 0, (max || 1) * 1.1)] },
    },
    axes: [
      { ...axis, size: 24, gap: 6, space: 72, grid: { show: false }, values: formatTicks },
      {
        ...axis,
        size: 48,
        gap: 8,
        space: 28,
        grid: { stroke: color("border"), width: 1 },
        ...(barMs && { incrs: [1, 10, 100, 1e3, 1e4, 1e5, 1e6, 1e7].flatMap((unit) => [unit, 2 * unit, 5 * unit]) }),
        values: (_, ticks) => ticks.map(compact.format),
      },
    ],
    series: [
      {},
      ...series.map(({ color: name }, index): uPlot.Series => {
        const stroke = color(`plot-${name}`);
        if (barMs) {
          const paths = uPlot.paths.bars?.({ size: [0.8, 24], radius: 0.15 });
          return { fill: stroke, width: 0, paths, points: { show: false } };
        }
        const fill = index === 0 ? stroke.replace("rgb(", "rgba(").replace(")", ", 0.1)") : undefined;
        return { stroke, fill, width: 1.5, points: { show: false, size: 3, fill: stroke, filter: isolatedPoints } };
      }),
    ],
    hooks: {
      setCursor: [(plot) => onIndex(plot.cursor.idx ?? null)],
      setSelect: [
        (plot) => {
          const { left, width } = plot.select;
          plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
          const timeAt = (x: number) => Math.round(plot.posToVal(x, "x")) * 1000;
          if (timeAt(left + width) > timeAt(left)) props.current.onSelect?.(timeAt(left), timeAt(left + width));
        },
      ],
      ready: [
        (plot) =>
          plot.over.addEventListener("click", () => {
            const { timesMs, barMs, onSelect } = props.current;
            const sinceMs = timesMs[plot.cursor.idx ?? -1];
            if (barMs && sinceMs !== undefined) onSelect?.(sinceMs, sinceMs + barMs);
          }),
      ],
    },
  };
}

const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

function formatTicks(plot: uPlot, ticks: number[], __: number, ___: number, stepS: number): string[] {
  return ticks.map((tick) => {
    // A label this close to the right edge would be cut off.
    if (plot.valToPos(tick, "x") > plot.bbox.width / devicePixelRatio - 16) return "";
    if (!Number.isInteger(tick)) return "";
    const time = clockTime.format(tick * 1000);
    if (stepS >= DAY_S || time === "00:00:00") return day.format(tick * 1000);
    return stepS < 60 ? time : time.slice(0, 5);
  });
}

/** The values between two gaps, which a line cannot show. */
function isolatedPoints(plot: uPlot, series: number): number[] {
  const values = Array.from(plot.data[series] ?? [], (value) => typeof value === "number");
  return values.flatMap((isSet, index) => (isSet && !values[index - 1] && !values[index + 1] ? [index] : []));
}
