//go:build linux

package load

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/hist"
)

// A Report is an ordered list of figures.
type Report struct {
	Title  string
	fields []field
	// Failed says what makes the run worthless or shows a broken promise of the
	// broker. It is empty for a clean run.
	Failed []string
}

type field struct {
	key   string
	value any
	label string
}

func (r *Report) add(key string, value any, label string) {
	r.fields = append(r.fields, field{key, value, label})
}

func (r *Report) failf(format string, args ...any) {
	r.Failed = append(r.Failed, fmt.Sprintf(format, args...))
}

// quantiles adds a distribution of nanoseconds, in microseconds.
func (r *Report) quantiles(prefix string, h *hist.Hist, label string) {
	for _, q := range []struct {
		name string
		q    float64
	}{{"p50", 0.5}, {"p90", 0.9}, {"p99", 0.99}, {"p999", 0.999}, {"max", 1}} {
		r.add(prefix+q.name+"_us", round(float64(h.Quantile(q.q))/1e3, 1), label+" "+q.name)
	}
}

func round(v float64, digits int) float64 {
	v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'f', digits, 64), 64)
	return v
}

func rate(n uint64, nanoseconds int64) float64 {
	if nanoseconds <= 0 {
		return 0
	}
	return round(float64(n)*1e9/float64(nanoseconds), 0)
}

func perUnit(d time.Duration, n uint64) float64 {
	if n == 0 {
		return 0
	}
	return round(float64(d.Nanoseconds())/1e3/float64(n), 2)
}

func mb(n int64) float64 { return round(float64(n)/(1<<20), 1) }

func format(v any) string {
	switch v := v.(type) {
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	default:
		return fmt.Sprint(v)
	}
}

// WriteText writes a table and, as the last line, a key=value summary.
func (r *Report) WriteText(w io.Writer) {
	fmt.Fprintln(w, r.Title)
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, f := range r.fields {
		if f.label != "" {
			fmt.Fprintf(tw, "  %s\t%s\n", f.label, format(f.value))
		}
	}
	_ = tw.Flush()
	for _, f := range r.Failed {
		fmt.Fprintln(w, "  FAILED:", f)
	}
	words := make([]string, 0, len(r.fields)+1)
	for _, f := range r.fields {
		words = append(words, f.key+"="+strings.ReplaceAll(format(f.value), " ", "_"))
	}
	words = append(words, fmt.Sprintf("ok=%t", len(r.Failed) == 0))
	fmt.Fprintln(w, strings.Join(words, " "))
}

// WriteJSON writes the figures as one JSON object.
func (r *Report) WriteJSON(path string) error {
	m := map[string]any{"ok": len(r.Failed) == 0}
	for _, f := range r.fields {
		m[f.key] = f.value
	}
	if len(r.Failed) > 0 {
		m["failed"] = r.Failed
	}
	b, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}

// describe adds what was asked for.
func (r *Report) describe(cfg *Config) {
	r.add("scenario", cfg.Scenario, "")
	r.add("transport", cfg.Transport, "")
	r.add("version", int(cfg.Version), "")
	r.add("qos", int(cfg.QoS), "")
	r.add("size", cfg.Size, "")
	r.add("publishers", cfg.Publishers, "")
	r.add("subscribers", cfg.Subscribers, "")
}

// broker adds the broker's CPU time, per unit of work, and memory.
func (r *Report) broker(u *usage, n uint64, unit string) {
	if len(u.pids) > 0 {
		r.add("broker_cpu_s", round(u.used().Seconds(), 2), "broker CPU seconds")
		r.add("broker_cpu_us_per_"+unit, perUnit(u.used(), n), "broker CPU µs per "+unit)
		r.add("busiest_cpu_us_per_"+unit, perUnit(u.busiest, n), "of that, in the busiest process")
		r.add("idlest_cpu_us_per_"+unit, perUnit(u.idlest, n), "of that, in the idlest process")
		r.add("broker_rss_mb", mb(u.stopRSS), "broker RSS at the end, MiB")
		r.add("broker_rss_peak_mb", mb(u.peak), "broker RSS peak, MiB")
		r.add("broker_rss_peak_growth_mb", mb(u.peak-u.startRSS), "of that, above the start")
	}
	r.add("gen_cpu_us_per_"+unit, perUnit(u.self, n), "generator CPU µs per "+unit)
	r.noise(u)
}

// noise adds what else the machine did, which makes figures unreliable.
func (r *Report) noise(u *usage) {
	if len(u.pids) > 0 {
		r.add("noise_percent", round(u.other, 1), "% of the machine used by other processes")
	}
	r.add("steal_percent", round(u.steal, 1), "% of the machine taken by other machines")
}

// traffic adds the figures of a publishing phase.
func (r *Report) traffic(run *runner) {
	expected := run.sent * uint64(run.fan)
	lost := int64(expected) - int64(run.delivered)
	published := run.lastSend
	if run.cfg.QoS > 0 {
		published = run.lastAck
	}
	r.add("sent", run.sent, "sent")
	if run.cfg.QoS > 0 {
		r.add("acked", run.acked, "acknowledged")
	}
	r.add("delivered", run.delivered, "delivered")
	r.add("lost", lost, "lost")
	r.add("dup", run.dup, "duplicates")
	r.add("misordered", run.misordered, "out of order")
	r.add("seconds", round(float64(run.lastDelivery-run.firstSend)/1e9, 3),
		"seconds, first send to last delivery")
	r.add("pub/s", rate(run.sent, published-run.firstSend), "published per second")
	r.add("deliver/s", rate(run.delivered, run.lastDelivery-run.firstSend), "delivered per second")
	r.quantiles("", &run.latency, "latency µs")
	r.broker(&run.usage, run.delivered, "msg")
	for _, extra := range []struct {
		key, label string
		n          uint64
	}{
		{"resent", "retransmissions hidden by QoS 2", run.resent},
		{"stale", "messages of an earlier phase", run.stale},
		{"corrupt", "damaged or with another QoS", run.corrupt},
		{"unexpected", "delivered to the wrong subscriber", run.unexpected},
		{"refused", "refused by reason code", run.refused},
		{"stray_acks", "acknowledgements of nothing", run.strayAcks},
		{"disconnects", "connections lost", uint64(run.disconnects)},
	} {
		if extra.n > 0 {
			r.add(extra.key, extra.n, extra.label)
		}
	}
	if run.corrupt > 0 || run.unexpected > 0 || run.strayAcks > 0 {
		r.failf("%d damaged, %d misdirected messages, %d stray acknowledgements", run.corrupt,
			run.unexpected, run.strayAcks)
	}
	if run.misordered > 0 {
		r.failf("%d messages out of order", run.misordered)
	}
	if run.cfg.QoS > 0 && lost > 0 {
		r.failf("%d messages of QoS %d lost", lost, run.cfg.QoS)
	}
	if run.cfg.QoS > 0 && run.acked < run.sent {
		r.failf("%d messages not acknowledged", run.sent-run.acked)
	}
	if run.cfg.QoS != 1 && run.dup > 0 {
		r.failf("%d messages of QoS %d delivered twice", run.dup, run.cfg.QoS)
	}
	if run.disconnects > 0 {
		r.failf("%d connections lost, the first: %v", run.disconnects, run.reason)
	}
}
