// Plots of the responding node's requests, latency and errors.

import { useMemo } from "preact/hooks";
import { Card, SafeText } from "../../components";
import { Plot, type PlotSeries } from "../../components/Plot";
import { HOUR_MS, type TrafficSample } from "./monitor";

const figures = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

export const formatRate = (rate: number): string => `${figures.format(rate)}/s`;
export const formatLatency = (ms: number): string => `${figures.format(ms)} ms`;

interface TrafficProps {
  nodeName: string;
  samples: TrafficSample[];
  intervalMs: number;
}

export function Traffic({ nodeName, samples, intervalMs }: TrafficProps) {
  const { timesMs, plots } = useMemo(() => {
    // An empty point interrupts the lines where samples are missing.
    const points = samples.flatMap((sample, index): (Partial<TrafficSample> & { time_ms: number })[] => {
      const isAfterGap = sample.time_ms - (samples[index - 1] ?? sample).time_ms > 3 * intervalMs;
      return isAfterGap ? [{ time_ms: sample.time_ms - intervalMs }, sample] : [sample];
    });
    function line(label: string, color: PlotSeries["color"], field: keyof TrafficSample): PlotSeries {
      const values = points.map((point) => point[field] ?? null);
      return { label, color, values, summary: values.at(-1) };
    }
    const plots = [
      { title: "Request rate", format: formatRate, series: [line("Requests", "primary", "requests_per_s")] },
      {
        title: "Latency",
        format: formatLatency,
        series: [line("p50", "primary", "p50_ms"), line("p99", "secondary", "p99_ms")],
      },
      {
        title: "Errors",
        format: formatRate,
        series: [line("Errors", "danger", "errors_per_s"), line("Denied", "warning", "denied_per_s")],
      },
    ];
    return { timesMs: points.map((point) => point.time_ms), plots };
  }, [samples]);
  const untilMs = timesMs.at(-1) ?? Date.now();
  const sinceMs = Math.min(timesMs[0] ?? untilMs, untilMs - 60_000);
  const period = untilMs - sinceMs > 0.97 * HOUR_MS ? "in the last hour" : "since it started";
  return (
    <Card
      flush
      title="Traffic"
      description={
        <>
          Requests that <SafeText text={nodeName} /> served {period}.
        </>
      }
    >
      <div class="traffic">
        {plots.map(({ title, format, series }) => (
          <div key={title}>
            <h3>{title}</h3>
            <Plot
              label={`${title} ${period}`}
              timesMs={timesMs}
              series={series}
              rangeMs={[sinceMs, untilMs]}
              format={format}
              group="traffic"
            />
          </div>
        ))}
      </div>
    </Card>
  );
}
